//! The parsers and the statistics. The simulator's scripts cover the state machine.

use std::time::Duration;

use kinds::canary::{RequestOutcome, Traffic};

use crate::{
    Release,
    analysis::{Verdict, of_traffic},
    query::Query,
    settings::{Plan, Settings},
};

const BAD: [RequestOutcome; 3] =
    [RequestOutcome::Failed, RequestOutcome::Rejected, RequestOutcome::Canceled];

/// A seeded number from 0 to 1.
fn random(state: &mut u64) -> f64 {
    *state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
    (*state >> 11) as f64 / (1_u64 << 53) as f64
}

/// Whether a release with the steps 10% and 50% is aborted. Each version has a rate for each `bad`
/// outcome, and a mean latency. A step lasts for at least 3,000 requests, in rounds of 250.
fn is_aborted(seed: &mut u64, bad: &[RequestOutcome], versions: [(f64, f64); 2]) -> bool {
    [0.1, 0.5].into_iter().any(|weight| {
        let mut both = <[Traffic; 2]>::default();
        let decision = (1..).find_map(|round| {
            for _ in 0..250 {
                let at = usize::from(random(seed) < weight);
                let took = Duration::from_micros(
                    (-versions[at].1 * 1000.0 * (1.0 - random(seed)).ln()) as u64,
                );
                both[at].count(took / 100);
                both[at].duration.count(took);
                if let Some(outcome) = bad.get((random(seed) / versions[at].0) as usize) {
                    both[at].record(*outcome);
                }
            }
            match of_traffic(&both, &Settings::default()) {
                Verdict::Failed(_) => Some(true),
                Verdict::Passed(_) if round >= 12 => Some(false),
                _ => None,
            }
        });
        decision == Some(true)
    })
}

/// With a rate of 0.1%, 3,200 releases would have no abort in 4% of all runs.
#[test]
fn analysis_aborts_none_of_3200_equally_good_versions() {
    let mut seed = 1;
    for errors in [0.001, 0.01, 0.05, 0.3] {
        assert_eq!(
            (0..800).filter(|_| is_aborted(&mut seed, &BAD, [(errors, 40.0); 2])).count(),
            0,
            "{errors}"
        );
    }
}

#[test]
fn analysis_aborts_versions_with_more_errors_or_latency() {
    let mut seed = 2;
    for versions in
        [[(0.0, 5.0), (0.05, 5.0)], [(0.01, 5.0), (0.05, 5.0)], [(0.0, 40.0), (0.0, 160.0)]]
    {
        for bad in BAD {
            assert!(
                (0..100).all(|_| is_aborted(&mut seed, &[bad], versions)),
                "{bad:?} {versions:?}"
            );
        }
    }
    let mut redirects =
        |rate| is_aborted(&mut seed, &[RequestOutcome::Redirected], [(0.0, 5.0), (rate, 5.0)]);
    assert_eq!([redirects(0.02), redirects(1.0)], [false, true]);
    assert!(
        !is_aborted(&mut seed, &BAD, [(0.05, 1.0), (0.0, 5.0)]),
        "fewer errors, and still fast"
    );
}

#[test]
fn unfinished_requests_hold_a_step_unless_both_versions_stream() {
    let verdict = |in_flight: [u64; 2]| {
        let both = in_flight.map(|count| {
            let mut traffic = Traffic::default();
            (0..500).for_each(|_| traffic.count(Duration::ZERO));
            (count..500).for_each(|_| traffic.duration.count(Duration::ZERO));
            traffic.in_flight = count;
            traffic
        });
        of_traffic(&both, &Settings::default())
    };
    assert!(matches!(verdict([1, 35]), Verdict::Pending(_)));
    assert!(matches!(verdict([500, 500]), Verdict::Inconclusive(_)), "only endless streams");
    assert!(matches!(verdict([150, 165]), Verdict::Passed(_)));
}

#[test]
fn missing_data_never_passes() {
    let mut both = <[Traffic; 2]>::default();
    (0..399).for_each(|n| {
        both[n % 2].count(Duration::ZERO);
        both[n % 2].duration.count(Duration::ZERO);
    });
    assert!(matches!(of_traffic(&both, &Settings::default()), Verdict::Inconclusive(_)));
    let query: Query = "x <= 1".parse().unwrap();
    let verdict = |values: &[f64]| Verdict::of_values(&query, values);
    assert!(matches!(
        [verdict(&[]), verdict(&[0.0, f64::NAN])],
        [Verdict::Inconclusive(_), Verdict::Inconclusive(_)]
    ));
    assert!(matches!(
        [verdict(&[1.0]), verdict(&[0.0, 1.5])],
        [Verdict::Passed(_), Verdict::Failed(_)]
    ));
}

#[test]
fn steps_have_increasing_weights_and_optional_durations() {
    let steps = |text: &str| {
        text.parse()
            .map(|plan: Plan| Vec::from_iter(plan.steps.iter().map(|s| (s.weight, s.seconds))))
    };
    assert_eq!(
        steps("0%:manual, 10%,50%:1h,100%"),
        Ok(vec![(0, None), (10, Some(300)), (50, Some(3600))])
    );
    assert_eq!(
        [steps("blue-green"), steps("blue-green:90s")],
        [Ok(vec![(0, None)]), Ok(vec![(0, Some(90))])]
    );
    for text in [
        "",
        "10",
        "100%",
        "50%,10%",
        "10%,10%",
        "10%:5",
        "10%,",
        "-1%",
        "blue-green,50%",
        "1%:9999999h",
    ] {
        assert!(steps(text).is_err(), "{text}");
    }
    assert!(
        ["5%", "10%:manual", "10%,50%", "10%", "10%:1s"]
            .map(|text| text.parse::<Plan>().unwrap().risk())
            .is_sorted()
    );
}

#[test]
fn cautious_plan_keeps_every_gate_of_the_other() {
    let keeps = |text: &str| {
        text.parse::<Plan>().unwrap().is_as_cautious_as(&"10%:manual,50%".parse().unwrap())
    };
    assert_eq!(["5%:manual,50%:1h", "1%:1s", "10%:manual"].map(keeps), [true, false, false]);
}

#[test]
fn queries_read_only_their_namespace() {
    let expand = |text: &str| {
        format!("{} < 1", text.replace("OWN", r#"namespace="$NAMESPACE""#))
            .parse::<Query>()?
            .expand("shop", ["web-a", "web-b"])
    };
    let expected = r#"sum(rate(x{namespace="shop",pod=~"web-b-[a-z0-9]+"}[1m]))"#;
    assert_eq!(expand(r#"sum(rate(x{OWN,pod=~"$CANARY_PODS"}[1m]))"#).as_deref(), Ok(expected));
    assert!(expand(&format!("{}x{{OWN}}{}", "(".repeat(480), ")".repeat(480))).is_ok());
    for text in [
        "x",
        r#"x{namespace="bank"}"#,
        r#"x{namespace=~"shop|bank"}"#,
        "x{OWN} + y",
        "topk(scalar(y), x{OWN})",
        "max_over_time((-y)[5m:])",
        r#"x{OWN or a="b"}"#,
        "x{OWN} #\r+ y",
        "info(x{OWN})",
        "sum(",
    ] {
        assert!(expand(text).is_err(), "{text}");
    }
}

#[test]
fn stored_record_stays_readable() {
    let file = include_bytes!("record.json");
    let release: Release = serde_json::from_slice(file).unwrap();
    assert_eq!(release.export().as_deref(), Some(file.trim_ascii()));
    assert!(Release::import(file).is_ok());
}
