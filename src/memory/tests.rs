use super::NodeMemory;

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

fn configured(available: u64, settings: &str) -> std::sync::Arc<NodeMemory> {
    NodeMemory::new(available, &toml::from_str(settings).unwrap())
}

#[test]
fn all_uses_together_reach_exactly_the_limit() {
    for limit in [256 * MIB, GIB + 1, 2 * GIB, 4 * GIB, 24 * GIB, 1024 * GIB] {
        let memory = NodeMemory::with_limit(limit);
        memory.budgets.for_each(|name, budget| {
            assert!(budget.try_acquire(budget.available()) && !budget.try_acquire(1), "{name}");
            assert!(budget.used() >= budget.guaranteed(), "{name}");
        });
        assert_eq!((memory.budgets.sum(|it| it.used()), memory.committed()), (limit, limit));
    }
}

#[test]
fn two_gibibytes_suffice_for_the_default_limits_of_a_function() {
    let budgets = &NodeMemory::with_limit(2 * GIB).budgets;
    assert!(budgets.instances.available() >= GIB);
    assert!(budgets.bodies.available() / 2 >= 256 * MIB);
    assert!(budgets.records.limit() / 2 >= 64 * MIB);
}

#[test]
fn explicit_settings_can_be_reached_even_beyond_the_limit() {
    let memory = configured(
        2 * GIB,
        "function = { memory_percent = 90, module_cache = '1GiB' }
         calls = { held_bytes = '4GiB', record_bytes = 0 }
         state.memory_bytes = 1000
         gateway.bodies_bytes = '1GiB'
         monitor.span_bytes = '64MiB'",
    );
    let available = memory.budgets.map(|_, budget| budget.available());
    assert_eq!(available.instances, 2 * GIB / 100 * 90);
    assert_eq!([available.modules, available.layers, available.snapshots], [GIB; 3]);
    assert_eq!((available.calls, available.records), (4 * GIB, 0));
    assert_eq!((available.values, available.bodies, available.spans), (1000, GIB, 64 * MIB));
    assert!(memory.committed() > memory.limit);
}

#[test]
fn a_larger_cache_is_taken_from_the_pool() {
    assert_eq!(configured(4 * GIB, "calls.record_bytes = '768MiB'").committed(), 4 * GIB);
}

#[test]
fn retained_failures_are_taken_from_the_pool() {
    let pool = |size| configured(4 * GIB, &format!("calls.record_bytes = {size}")).pool.limit();
    assert_eq!(pool(0) - pool(160 * MIB), 170 * MIB);
    assert_eq!(pool(0) - pool(640 * MIB), 672 * MIB);
}

#[test]
fn the_setting_only_lowers_the_limit() {
    assert_eq!(configured(4 * GIB, "memory.limit = '2GiB'").limit, 2 * GIB);
    assert_eq!(configured(GIB, "memory.limit = '2GiB'").limit, GIB);
}
