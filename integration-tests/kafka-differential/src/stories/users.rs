//! Setting, describing and deleting the SCRAM credentials of users.

use super::World;
use bytes::Bytes;
use kafka::messages::*;
use kafka::wire::Secret;

/// Kafka's numbers for the mechanisms.
const SHA_256: i8 = 1;
const SHA_512: i8 = 2;
const MECHANISMS: [i8; 7] = [SHA_256, SHA_256, SHA_256, SHA_512, SHA_512, SHA_512, 3];

/// Changes the credentials of one user several times, and describes them after each change.
pub(super) fn change(world: &mut World<'_>) {
    world.aside(String::new(), |world| {
        let name = world.new_name("user");
        for _ in 0..3 {
            let (deleted, set) = world.one_of(&[(0, 1), (0, 1), (0, 1), (1, 0), (1, 0), (0, 2), (1, 1)]);
            let deletion = |_| ScramCredentialDeletion { name: name.clone(), mechanism: world.one_of(&MECHANISMS) };
            let deletions = (0..deleted).map(deletion).collect();
            let upsertions = (0..set).map(|_| upsertion(world, &name)).collect();
            world.pair.ask(&AlterUserScramCredentialsRequest { deletions, upsertions });
            let users = vec![ScramUserName { name: name.clone() }; world.one_of(&[1, 1, 1, 2])];
            world.pair.ask(&DescribeUserScramCredentialsRequest { users: Some(users) });
        }
    });
}

fn upsertion(world: &mut World<'_>, name: &str) -> ScramCredentialUpsertion {
    let mechanism = world.one_of(&MECHANISMS);
    ScramCredentialUpsertion {
        name: name.to_owned(),
        mechanism,
        iterations: world.one_of(&[4_096, 4_096, 4_096, 8_192, 16_384, 16_385, 4_095, -1]),
        salt: Bytes::from(vec![7; world.one_of(&[1, 16, 32, 200])]),
        salted_password: Secret(Bytes::from(vec![9; if mechanism == SHA_256 { 32 } else { 64 }])),
    }
}
