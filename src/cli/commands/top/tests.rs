use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use expect_test::{Expect, expect};
use ratatui::{buffer::Buffer, layout::Rect};
use serde_json::json;
use testutil::{Cluster, unscheduled_status};

use super::{
    draw::draw,
    lines::{self, List},
    screen::{Effect, Screen},
};
use crate::report::{self, LogFacts};

/// The screen of a cluster with one deployment whose third pod waits.
fn screen(list: List) -> Screen {
    let mut cluster = Cluster::web();
    cluster.pod("web-1", "web-1-2", None, unscheduled_status());
    let view = cluster.state.view();
    let status = report::status(view, LogFacts::default());
    let lines = match list {
        List::Commits => lines::of_commits(&report::history(view, "main")),
        List::Workloads => lines::of_workloads(&report::tree(view)),
        List::Nodes => lines::of_nodes(&status),
        List::Pods => {
            let row = |name: &str, ready: &str, state: &str, node: &str| {
                let cells = json!([name, ready, state, 0, "2m", "10.0.0.7", node]);
                json!({ "cells": cells, "object": { "metadata": { "namespace": "shop" } } })
            };
            let names = ["Name", "Ready", "Status", "Restarts", "Age", "IP", "Node"];
            let columns: Vec<_> = names.iter().map(|name| json!({ "name": name })).collect();
            let rows = [
                row("web-1-0", "1/1", "Running", "n1"),
                row("web-1-2", "0/1", "Pending", "<none>"),
            ];
            let table = json!({ "columnDefinitions": columns, "rows": rows });
            lines::of_pods(&serde_json::from_value(table).unwrap())
        }
    };
    let mut screen = Screen { list, ..Screen::default() };
    screen.update(status, list, lines);
    screen
}

fn check(screen: &Screen, width: u16, height: u16, expected: Expect) {
    let mut buffer = Buffer::empty(Rect::new(0, 0, width, height));
    draw(screen, buffer.area, &mut buffer);
    let row = |y: u16| {
        let cells = (0..width).map(|x| buffer[(x, y)].symbol());
        format!("{}\n", cells.collect::<String>().trim_end())
    };
    expected.assert_eq(&(0..height).map(row).collect::<String>());
}

fn press(screen: &mut Screen, keys: &str) -> Effect {
    let key = |letter: char| match letter {
        '\n' => KeyCode::Enter,
        '\x1b' => KeyCode::Esc,
        letter => KeyCode::Char(letter),
    };
    let press = |letter| screen.press(KeyEvent::new(key(letter), KeyModifiers::NONE));
    keys.chars().map(press).last().unwrap()
}

#[test]
fn each_list_fits_its_terminal() {
    check(
        &screen(List::Commits),
        80,
        6,
        expect![[r#"
        9f8e7d6 Healthy
         1 Commits   2 Workloads   3 Pods   4 Nodes
        COMMIT    STATE    HEALTHY AFTER  CHANGES   AUTHOR  SUBJECT
        9f8e7d6*  Healthy  12.3 s         +3 ~0 -0  Ada     web: change 9

        Enter why  l log  / filter  s sort  Tab next list  q quit
    "#]],
    );
    check(
        &screen(List::Workloads),
        80,
        6,
        expect![[r#"
        9f8e7d6 Healthy
         1 Commits   2 Workloads   3 Pods   4 Nodes
        NAMESPACE  KIND        NAME  FILE             STATE
        shop       Deployment  web   apps/web.yaml:1  2/2 Complete

        Enter why  l log  / filter  s sort  Tab next list  q quit
    "#]],
    );
    check(
        &screen(List::Pods),
        80,
        7,
        expect![[r#"
        9f8e7d6 Healthy
         1 Commits   2 Workloads   3 Pods   4 Nodes
        NAMESPACE  NAME     READY  STATUS   RESTARTS  AGE  NODE
        shop       web-1-0  1/1    Running  0         2m   n1
        shop       web-1-2  0/1    Pending  0         2m   <none>

        Enter why  l log  / filter  s sort  Tab next list  q quit
    "#]],
    );
    check(
        &screen(List::Nodes),
        60,
        6,
        expect![[r#"
        9f8e7d6 Healthy
         1 Commits   2 Workloads   3 Pods   4 Nodes
        NODE  STATE  PODS  CPU    MEMORY     NETWORK
        n1    Ready  2     0.2/2  128Mi/4Gi

        Enter why  l log  / filter  s sort  Tab next list  q quit
    "#]],
    );
    // A terminal that is too small must not cause a panic.
    for size in [(1, 1), (3, 2), (10, 4)] {
        let mut buffer = Buffer::empty(Rect::new(0, 0, size.0, size.1));
        draw(&screen(List::Pods), buffer.area, &mut buffer);
    }
}

#[test]
fn key_presses_select_rows_and_open_why_and_log_views() {
    let mut pods = screen(List::Pods);
    assert_eq!(press(&mut pods, "j"), Effect::Nothing);
    let (object, namespace) = ("pod/web-1-2".to_owned(), "shop".to_owned());
    assert_eq!(
        press(&mut pods, "\n"),
        Effect::Why { object: object.clone(), namespace: namespace.clone() }
    );
    pods.append(vec!["WHAT  NAME".to_owned(), "pod   web-1-2".to_owned()]);
    check(
        &pods,
        60,
        6,
        expect![[r#"
        9f8e7d6 Healthy
        why pod/web-1-2
        WHAT  NAME
        pod   web-1-2

        arrows scroll  G end  Esc back
    "#]],
    );
    assert_eq!(press(&mut pods, "\x1b"), Effect::Close);
    assert_eq!(press(&mut pods, "l"), Effect::Log { object, namespace });
    press(&mut pods, "q");
    assert_eq!(press(&mut pods, "4"), Effect::Load);
    assert_eq!((pods.list, pods.lines.len()), (List::Nodes, 0));
    assert_eq!(press(&mut pods, "q"), Effect::End);
}

#[test]
fn filter_and_sort_order_persist_when_rows_change() {
    let mut pods = screen(List::Pods);
    press(&mut pods, "/PEND");
    assert_eq!(pods.visible().len(), 1);
    press(&mut pods, "\x1b");
    // By namespace, backwards; then by name.
    press(&mut pods, "sssss");
    assert_eq!(pods.sort, Some((2, false)));
    assert_eq!(pods.visible()[0].cells[1], "web-1-2", "0/1 before 1/1");
    press(&mut pods, "j");
    let (status, mut lines) = (pods.status.clone(), pods.lines.clone());
    lines.remove(1);
    pods.update(status, List::Pods, lines);
    assert_eq!((pods.selected, pods.visible()[0].cells[1].as_str()), (0, "web-1-0"));
}

#[test]
fn log_view_follows_the_tail_unless_scrolled_up() {
    let mut pods = screen(List::Pods);
    press(&mut pods, "l");
    let lines = |range: std::ops::Range<usize>| range.map(|n| n.to_string()).collect();
    pods.append(lines(0..10));
    check(
        &pods,
        20,
        6,
        expect![[r#"
            9f8e7d6 Healthy
            logs of pod/web-1-0
            7
            8
            9
            arrows scroll  G end
        "#]],
    );
    press(&mut pods, "k");
    pods.append(lines(10..12));
    check(
        &pods,
        20,
        6,
        expect![[r#"
            9f8e7d6 Healthy
            logs of pod/web-1-0
            6
            7
            8
            arrows scroll  G end
        "#]],
    );
    press(&mut pods, "G");
    check(
        &pods,
        20,
        6,
        expect![[r#"
            9f8e7d6 Healthy
            logs of pod/web-1-0
            9
            10
            11
            arrows scroll  G end
        "#]],
    );
    pods.append(vec!["a line that is wider than this".to_owned()]);
    check(
        &pods,
        20,
        6,
        expect![[r#"
            9f8e7d6 Healthy
            logs of pod/web-1-0
            11
            a line that is wider
             than this
            arrows scroll  G end
        "#]],
    );
}
