//! Setting, finding and removing quotas. Each entity has a name that is used once, so no quota applies to the test's own client.

use super::World;
use kafka::messages::*;

/// How a component of a filter matches.
const EXACT: i8 = 0;
const DEFAULT: i8 = 1;
const ANY_NAME: i8 = 2;

const KEYS: [&str; 6] = [
    "producer_byte_rate",
    "consumer_byte_rate",
    "request_percentage",
    "controller_mutation_rate",
    "connection_creation_rate",
    "nonsense",
];
const VALUES: [f64; 10] = [1.0, 1.0, 1024.0, 1024.0, 250.0, 1e12, 1e19, 0.5, 0.0, -1.0];

/// Changes the quotas of one entity several times, and looks for them after each change.
pub(super) fn change(world: &mut World<'_>) {
    world.aside(String::new(), |world| {
        let entity = entity(world);
        for _ in 0..3 {
            let ops: Vec<_> = (0..world.one_of(&[1, 1, 1, 2, 4, 0])).map(|_| operation(world)).collect();
            let types: Vec<_> = entity.iter().map(|part| part.entity_type.as_str()).collect();
            world.pair.case = match &ops[..] {
                [one] if !one.remove => format!("{} {}={}", types[0], one.key, one.value),
                _ => String::new(),
            };
            let entries = vec![AlterClientQuotasEntry { entity: entity.clone(), ops }];
            let validate_only = world.chance(15);
            world.pair.ask(&AlterClientQuotasRequest { entries, validate_only });
            world.pair.case.clear();
            describe(world, &entity);
        }
    });
}

/// Its first part has the name that is used once.
fn entity(world: &mut World<'_>) -> Vec<QuotaEntityData> {
    let part = |kind: &str, name: Option<&str>| QuotaEntityData {
        entity_type: kind.to_owned(),
        entity_name: name.map(str::to_owned),
    };
    let name = world.new_name("quota");
    let name = Some(name.as_str());
    match world.below(12) {
        0..=2 => vec![part("user", name)],
        3 | 4 => vec![part("client-id", name)],
        5 => vec![part("user", name), part("client-id", Some("a b/ü"))],
        6 => vec![part("user", name), part("client-id", None)],
        7 => vec![part("client-id", name), part("user", None)],
        8 => vec![part("user", name), part("client-id", Some(""))],
        // An address, so that Kafka does not look up a name. Nobody connects from there.
        9 => vec![part("ip", Some(&format!("127.1.{}.{}", world.below(256), 1 + world.below(254))))],
        10 => vec![part("user", name), part("ip", Some("127.2.0.1"))],
        _ => vec![part("nonsense", name)],
    }
}

fn operation(world: &mut World<'_>) -> QuotaOpData {
    QuotaOpData { key: world.one_of(&KEYS).to_owned(), value: world.one_of(&VALUES), remove: world.chance(25) }
}

fn describe(world: &mut World<'_>, entity: &[QuotaEntityData]) {
    let component = |part: &QuotaEntityData| QuotaFilterComponent {
        entity_type: part.entity_type.clone(),
        match_type: if part.entity_name.is_some() { EXACT } else { DEFAULT },
        matching: part.entity_name.clone(),
    };
    let mut components: Vec<_> = entity.iter().map(component).collect();
    match (world.below(4), components.get_mut(1)) {
        (0, Some(second)) => (second.match_type, second.matching) = (ANY_NAME, None),
        (1, _) => components.truncate(1),
        _ => {}
    }
    let strict = world.chance(50);
    world.pair.ask(&DescribeClientQuotasRequest { components, strict });
}
