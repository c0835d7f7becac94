//! Successive programs. Must not happen: a program depends on the previous ones.

use k8s_openapi::{Metadata, apimachinery::pkg::apis::meta::v1::ObjectMeta};
use model::{Key, Object, Objects};
use proptest::{
    collection::vec,
    prelude::{ProptestConfig, any},
    prop_assert, prop_assert_eq, proptest,
};
use serde_json::json;

use super::{
    EndpointSlice, Facts, IpAddr, Program, ProxyMode, Renderer, Service, build, diff, facts,
    service, slice, web,
};

use crate::network::services::Services;

fn put<T: Metadata<Ty = ObjectMeta> + serde::Serialize>(objects: &mut Objects, typed: &T) {
    objects.insert(Object::of(typed).unwrap());
}

fn is_rendered(renderer: &mut Renderer, facts: &Facts<IpAddr>, objects: &Objects) -> Program {
    let expected = build(facts, objects.views::<Service>(), objects.views::<EndpointSlice>());
    let program = renderer.render(facts, &Services::of(objects));
    assert!(program == expected, "{}", diff(&expected.rules, &program.rules));
    program
}

#[test]
fn unchanged_chains_are_reused_between_renders() {
    let mut objects = Objects::default();
    put(&mut objects, &web());
    put(&mut objects, &slice("web", "http", 8080, &["10.244.2.7@n2"]));
    let other = json!({"clusterIP": "10.96.0.21", "ports": [{"port": 80}]});
    put(&mut objects, &service("other", other));
    let mut renderer = Renderer::default();
    let before = is_rendered(&mut renderer, &facts(), &objects);
    put(&mut objects, &slice("web", "http", 8080, &["10.244.2.8@n2"]));
    let after = is_rendered(&mut renderer, &facts(), &objects);
    let chains = before.rules.chains().iter().zip(after.rules.chains());
    let new = chains.filter(|((_, old), (_, new))| !std::sync::Arc::ptr_eq(old, new));
    let new: Vec<&str> = new.map(|(((_, chain), _), _)| chain.as_str()).collect();
    assert_eq!(new, ["KUBE-SVC-67NZLRHBNDSAWJRO"]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// Services are created, updated and deleted, and sometimes request the same addresses and
    /// ports.
    #[test]
    fn incremental_render_equals_a_fresh_render(
        steps in vec((0..4_u8, 0..7_u8, vec((0..4_u8, any::<bool>()), 0..3), any::<bool>()), 1..24),
    ) {
        for mode in [ProxyMode::Iptables, ProxyMode::Nftables] {
            let (mut objects, mut renderer) = (Objects::default(), Renderer::default());
            for (name, shape, endpoints, has_policies) in &steps {
                let text = format!("s{name}");
                let mut spec = json!({"clusterIP": format!("10.96.0.{name}"), "ports": [{"port": 80}]});
                match shape {
                    0 => spec["clusterIP"] = "10.96.0.9".into(),
                    1 => spec["externalIPs"] = json!(["192.0.2.1"]),
                    2 => spec["ports"][0]["nodePort"] = 30080.into(),
                    3 => spec["sessionAffinity"] = "ClientIP".into(),
                    4 => spec["ports"][0]["protocol"] = "UDP".into(),
                    5 => spec["internalTrafficPolicy"] = "Local".into(),
                    _ => {}
                }
                let at = |(last, here): &(u8, bool)| match here {
                    true => format!("10.244.1.{last}@n1"),
                    false => format!("10.244.2.{last}@n2"),
                };
                let endpoints: Vec<String> = endpoints.iter().map(at).collect();
                let endpoints: Vec<&str> = endpoints.iter().map(String::as_str).collect();
                put(&mut objects, &service(&text, spec));
                put(&mut objects, &slice(&text, "", 8080, &endpoints));
                if *shape == 6 {
                    objects.remove(&Key::of::<Service>("shop", &text));
                }
                let isolation = has_policies.then(Vec::new);
                let facts = Facts { mode, isolation, ..facts() };
                is_rendered(&mut renderer, &facts, &objects);
            }
            let program = is_rendered(&mut renderer, &facts(), &Objects::default());
            prop_assert_eq!(program.udp.len(), 0);
            prop_assert!(program.rules.rule_count() > 0);
        }
    }
}
