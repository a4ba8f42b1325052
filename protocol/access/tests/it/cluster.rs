//! What a cluster keeps of users, ACLs and quotas is the same however it has come about.

use crate::random::Random;
use access::quotas::{Entity, Name, QuotaKind};
use access::scram::{Credential, ScramMechanism};
use access::{Access, Acl, Change, Effect, Host, Operation, Pattern, PatternType, Principal, ResourceType, Secret};

fn one<T: Copy>(random: &mut Random, of: &[T]) -> T {
    of[random.next() as usize % of.len()]
}

fn random_change(random: &mut Random) -> Change {
    let user = one(random, &["ann", "bob", "eve"]).to_owned();
    let acl = Acl {
        pattern: Pattern {
            resource: one(random, ResourceType::ALL),
            kind: one(random, PatternType::ALL),
            name: one(random, &["a", "ab", "*", "kafka-cluster"]).to_owned(),
        },
        principal: Principal::user(&user),
        host: Host::Any,
        operation: one(random, &[Operation::Read, Operation::All]),
        effect: one(random, Effect::ALL),
    };
    let entity = Entity { user: Some(Name::Only(user.clone())), ..Entity::default() };
    let kind = one(random, &[QuotaKind::BytesIn, QuotaKind::BytesOut, QuotaKind::Connections]);
    let mechanism = one(random, &ScramMechanism::ALL);
    match random.next() % 7 {
        0 => Change::SecretChosen(Secret(vec![7; 32])),
        1 => {
            let bytes = if mechanism == ScramMechanism::Sha256 { 32 } else { 64 };
            let keys = [vec![random.next() as u8; bytes], vec![2; bytes]];
            let credential = Credential::stored(mechanism, 4_096, vec![1; 8], keys).expect("it is sound");
            Change::CredentialSet { user, credential }
        }
        2 => Change::CredentialRemoved { user, mechanism },
        3 => Change::QuotaSet { entity, kind, value: 1.0 },
        4 => Change::QuotaRemoved { entity, kind },
        5 => Change::AclRemoved(acl),
        _ => Change::AclAdded(acl),
    }
}

#[test]
fn the_changes_that_make_a_state_lead_to_an_equal_one() {
    let (mut random, mut made) = (Random(3), 0);
    let mut access = Access::default();
    for _ in 0..5_000 {
        let change = random_change(&mut random);
        if access.check(&change).is_err() {
            continue;
        }
        access.change(&change);
        made += 1;
        let mut again = Access::default();
        for change in access.changes() {
            assert_eq!(again.check(&change), Ok(()));
            again.change(&change);
        }
        assert_eq!(again, access);
    }
    assert!(made > 1_000, "{made}");
}

#[test]
fn changes_that_would_change_nothing_are_refused() {
    let (mut access, ann) = (Access::default(), "ann".to_owned());
    let keys = [vec![1; 32], vec![2; 32]];
    let credential = Credential::stored(ScramMechanism::Sha256, 4_096, vec![1], keys).expect("it is sound");
    let set = Change::CredentialSet { user: ann.clone(), credential };
    let refused = access.check(&set).expect_err("unknown users would be recognised");
    assert!(refused.contains("secret"), "{refused}");
    access.change(&Change::SecretChosen(Secret(vec![1; 32])));
    assert_eq!(access.check(&set), Ok(()));
    for change in [
        Change::SecretChosen(Secret(vec![2; 32])),
        Change::CredentialRemoved { user: ann, mechanism: ScramMechanism::Sha256 },
        Change::QuotaRemoved { entity: Entity::default(), kind: QuotaKind::BytesIn },
    ] {
        assert!(access.check(&change).is_err(), "{change:?}");
    }
}
