//! What users and clients see of logins, ACLs and quotas. Some answers are compared with those that Kafka 4.4 gives to the same questions:
//! they are in the folder `data`.

mod acls;
mod cluster;
mod guesses;
mod logins;
mod names;
mod permissions;
mod quotas;
mod random;
mod tokens;
