use model::{NodeName, session::IngressTraffic};

use super::{history::SUBJECTS_MAX, *};

fn at(step: i64) -> Timestamp {
    Timestamp((1_000 + step) * STEP_SECONDS * 1000)
}

fn traffic(namespace: &str, requests: u64, errors: u64) -> IngressTraffic {
    IngressTraffic {
        namespace: namespace.into(),
        ingress: "web".into(),
        requests,
        errors,
        seconds: 0.0,
    }
}

fn record(history: &mut History, step: i64, traffic: Vec<IngressTraffic>) {
    let reading = Reading { traffic: [(NodeName::new("a"), traffic)].into(), ..Reading::default() };
    history.record(state::State::default().view(), &reading, at(step));
}

#[test]
fn rates_survive_a_missed_step_and_a_restart_and_expire() {
    let mut history = History::default();
    for (step, requests, errors) in [(0, 900, 0), (1, 930, 15), (3, 1020, 15), (4, 15, 15)] {
        record(&mut history, step, vec![traffic("shop", requests, errors), traffic("shop2", 1, 0)]);
    }
    let graphs = history.graphs(Some("shop"), 75, at(4)).graphs;
    let values = vec![None, Some(2.0), None, Some(3.0), Some(1.0)];
    assert_eq!(graphs[0].series, [Series { name: "shop/web".into(), values }]);
    assert_eq!(graphs[1].series[0].values, [None, Some(0.5), None, Some(0.0), Some(1.0)]);
    record(&mut history, 244, vec![]);
    assert_eq!(history.graphs(None, u32::MAX, at(244)).graphs[0].series, []);
}

#[test]
fn history_is_bounded_and_shows_the_highest_peaks() {
    const NAME_BYTES_MAX: usize = 400;
    const { assert!(2 * SUBJECTS_MAX * (POINTS_MAX * 3 * size_of::<f32>() + NAME_BYTES_MAX) < 10 << 20) };
    let mut history = History::default();
    record(&mut history, 0, vec![]);
    record(&mut history, 1, (0..5_000).map(|n| traffic(&format!("{n:04}"), n, 0)).collect());
    let Graphs { warning, graphs, .. } = history.graphs(None, 60, at(1));
    assert!(warning.unwrap().contains("monitoring enable"));
    assert_eq!((graphs[0].series.len(), &*graphs[0].series[7].name), (SERIES_MAX, "1499/web"));
}

#[test]
fn prometheus_points_are_placed_by_their_time() {
    let body = br#"{"status": "success", "data": {"result": [
        {"metric": {"namespace": "shop", "ingress": "web"}, "values": [[15015, "2"], [15030, "NaN"]]}]}}"#;
    let graph = promql::graph(Measure::Requests, Range::last(45, at(2)), body).unwrap();
    assert_eq!(
        graph.series,
        [Series { name: "shop/web".into(), values: vec![None, Some(2.0), None] }]
    );
}

#[test]
fn namespace_cannot_leave_its_label_matcher() {
    for measure in Measure::ALL {
        let [(_, query), ..] =
            promql::parameters(measure, Some(r#"a"} or x"#), Range::last(60, at(0)));
        assert_eq!(query.matches('{').count(), query.matches(r#"{namespace="a\"} or x""#).count());
    }
}
