//! Random commits, decisions and faults during releases.

use crate::{commands::Stage, world::World};

const SETUP: &str = "servers 3; nodes a b; config settings level=0; deploy web replicas=2 config=settings canary=20%:10s,50%:10s; \
    deploy api canary=blue-green; service web; service api; commit first; settle";

/// `#` is the number of the action, and `?` one of three values.
const ACTIONS: [&str; 25] = [
    "deploy web image=web:?; commit c#",
    "deploy api image=api:?; commit c#",
    "deploy web image=web:#; deploy api image=api:#; commit c#",
    "deploy web image=web:#; commit c# | Deploy-Canary: skip",
    "deploy web image=web:#; commit c#; wait ?s; try revert c# as r#",
    "config settings level=?; commit c#",
    "deploy web replicas=?; commit c#",
    "try canary promote web",
    "try canary full api",
    "try canary abort web",
    "try canary abort api",
    "try canary traffic 30s 0",
    "try canary traffic 15s 10",
    "try kill leader; wait 5s; start servers",
    "remote down; try canary abort web; wait 5s; remote up",
    "try drain a; wait 3s; try uncordon a",
    "try delete any #",
    "autoscaler web 4; commit c#; wait 1s; try canary autoscale ?00",
    "quota pods 8; commit c#",
    "commit c# | Retry-Failed: yes",
    "try rollback as r#",
    "deploy web image=web:#; commit c#; wait 5s; try canary full web; wait ?s; try revert c# as r#",
    "agent stop a; try canary traffic ?0s 0; agent start a",
    "power off b; try canary traffic 15s 0; power on b",
    "wait 10s; lose cluster; start servers; wait 40s",
];

const END: &str = "wait 2m; try remove web-autoscaler.yaml; try remove pods-quota.yaml; \
    config settings level=9; deploy web image=web:last replicas=2; deploy api image=api:last; commit last; \
    wait 3m; try canary full web; wait 12m; settle";

#[test]
#[expect(clippy::disallowed_methods, reason = "a longer run is chosen by hand")]
fn random_releases_keep_their_invariants_and_leave_nothing_behind() {
    for seed in 0..std::env::var("MAINSTAY_SEEDS").map_or(6, |count| count.parse().unwrap()) {
        let (mut stage, mut dice) = (Stage::new(World::new(seed, None)), World::new(seed, None));
        let action = |number: usize| {
            let text = ACTIONS[dice.random_u128() as usize % ACTIONS.len()]
                .replace('#', &number.to_string());
            format!(
                "{}; wait {}; ",
                text.replace('?', &(1 + dice.random_u128() as usize % 3).to_string()),
                ["200ms", "3s", "20s"][dice.random_u128() as usize % 3]
            )
        };
        let script = format!("{SETUP}; {}{END}", String::from_iter((10..30).map(action)));
        let mut story = String::new();
        for command in script.split("; ") {
            let result = stage.perform(command, "");
            story += &format!("> {command}\n{}", stage.story());
            assert_eq!((result, stage.failure()), (Ok(()), None), "seed {seed}\n{story}");
        }
        let view = stage.world.view().unwrap();
        assert_eq!(
            super::describe(&view),
            "api → 1 × api:last\nweb → 2 × web:last level=9\n",
            "seed {seed}\n{story}"
        );
        assert!(
            view.objects().all(|one| !one.key().name.contains("-stable-")),
            "seed {seed}\n{story}"
        );
    }
}
