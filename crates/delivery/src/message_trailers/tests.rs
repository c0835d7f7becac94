use super::*;

/// The settings of a message in which Git finds no trailer, and its mistakes and warnings.
fn read(message: &str) -> (String, usize, usize) {
    let found = MessageTrailers::read(message, &[], &GitSourceSpec::default());
    let settings = found.settings.iter().map(|(name, value)| format!("{name}: {value}"));
    (Vec::from_iter(settings).join("; "), found.mistakes.len(), found.warnings.len())
}

#[test]
fn steps_are_honored_anywhere() {
    for message in [
        "Web (#12)\n\n* web\n\nDeploy-Canary: 10%\n\n* typo\n\n---------\n\nCo-authored-by: b",
        "Squashed commit of the following:\n\ncommit 1\n\n    web\n\n    Deploy-Canary: 10%\n",
        "web\r\n\r\ndeploy-canary : 10%\r\nCloses #12\r\n",
        "web\nDeploy-Canary: 10%",
        "web\n\n- `Deploy-Canary: 10%`",
        "web\n\nDeploy-Canary=10%",
        "web\n\nDeploy-Canary: 10%\n\nDeploy-Canary: 50%",
    ] {
        assert_eq!(read(message), ("Deploy-Canary: 10%".to_owned(), 0, 0), "{message:?}");
    }
    let both = read("web\n\nDeploy-Canary: 10%\n\nDeploy-Canary: skip");
    assert_eq!(both, ("Deploy-Canary: 10%".to_owned(), 0, 1));
}

#[test]
fn permission_counts_only_at_the_start_of_a_line_in_the_last_paragraph() {
    for line in [
        "Deploy-Canary: skip",
        "Prune-Approved: yes",
        "Retry-Failed: yes",
        "Freeze-Override: urgent",
        "Deletes: ConfigMap/default/a",
    ] {
        assert_eq!(read(&format!("web\n\n{line}\nCloses #12")), (line.to_owned(), 0, 0));
        for message in
            [format!("web\n\n{line}\n\nmore"), format!("web\n\n    {line}"), line.to_owned()]
        {
            assert_eq!(read(&message), (String::new(), 0, 1), "{message:?}");
        }
    }
}

#[test]
fn misplaced_failure_policy_never_weakens_that_of_the_source() {
    let count = |policy| {
        MessageTrailers::read(
            "web\n\nOn-Failure: hold\n\nmore",
            &[],
            &GitSourceSpec { on_failure: Some(policy), ..GitSourceSpec::default() },
        )
        .settings
        .len()
    };
    assert_eq!([OnFailure::Revert, OnFailure::Ignore].map(count), [1, 0]);
}

#[test]
fn misplaced_deadline_can_only_be_longer() {
    assert_eq!(read("web\n\n> Deploy-Deadline: 1s"), (String::new(), 0, 1));
    assert_eq!(read("web\n\n> Deploy-Deadline: 1h"), ("Deploy-Deadline: 1h".to_owned(), 0, 0));
}

#[test]
fn mistake_is_reported_and_read_with_caution() {
    for (line, settings) in [
        ("Deploy-Canery: 10%", "Deploy-Canary: 10%"),
        ("Deploy Canary: 10%", "Deploy-Canary: 10%"),
        ("Canary: 10%", "Deploy-Canary: 10%"),
        ("Deploy-Canary: half", "Deploy-Canary: 0%:manual"),
        ("Deploy_Canary: skip", ""),
        ("Prune-Aproved: yes", ""),
        ("Deploy-Deadline: soon", ""),
    ] {
        for rest in ["", "\n\nmore"] {
            assert_eq!(
                read(&format!("web\n\n{line}{rest}")),
                (settings.to_owned(), 1, 0),
                "{line}"
            );
        }
    }
}

#[test]
fn prose_is_no_trailer() {
    let message = "canary: fix the steps\n\nDeletes: the old jobs\nDeploy-Canary is explained here.\n\nOn failure: retry twice\nRetry failed: timeout\nDeleted: a\nSigned-off-by: b";
    assert_eq!(read(message), (String::new(), 0, 0));
}
