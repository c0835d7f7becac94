//! Writes that name no version never fail because of each other.

use futures_util::future::join_all;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::{
    Api, Client, Config,
    api::{Patch, PatchParams, PostParams},
    config::{KubeConfigOptions, Kubeconfig},
};
use serde_json::json;

use super::world::{World, kubectls};

const WRITERS: usize = 30;

#[test]
fn concurrent_patches_and_creations_under_a_quota_all_succeed() {
    if kubectls(&testutil::test_name()).is_empty() {
        return;
    }
    let world = World::up(1);
    let kubectl =
        |line: &str| world.kubectl(0, "kubectl", &Vec::from_iter(line.split(' '))).unwrap();
    kubectl("create configmap shared -n free");
    kubectl("create quota maps -n free --hard=configmaps=100");
    world.until("the quota is counted", || {
        !kubectl("get quota maps -n free -o jsonpath={.status.used}").is_empty()
    });

    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let kubeconfig = Kubeconfig::read_from(world.servers[0].kubeconfig()).unwrap();
        let config =
            Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await;
        let maps = Api::<ConfigMap>::namespaced(Client::try_from(config.unwrap()).unwrap(), "free");
        let write = async |writer: usize| {
            let name = format!("writer-{writer}");
            let patch = Patch::Merge(json!({"data": {&name: "here"}}));
            maps.patch("shared", &PatchParams::default(), &patch).await.unwrap();
            let own = serde_json::from_value(json!({"metadata": {"name": name}})).unwrap();
            maps.create(&PostParams::default(), &own).await.unwrap();
        };
        join_all((0..WRITERS).map(&write)).await;
        assert_eq!(maps.get("shared").await.unwrap().data.unwrap().len(), WRITERS);
    });
}
