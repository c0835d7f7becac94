//! The limit on the open files of a container.
//!
//! Docker 29 gives containers a soft limit of 1,024, where earlier versions and other Kubernetes
//! distributions give 1,048,576. Few applications raise it themselves.

use bollard::models::ResourcesUlimits;

/// The soft limit of containers. Some programs allocate memory for every possible descriptor.
const FILES_MAX: i64 = 1 << 20;

/// The limit for a container, from `/proc/<pid>/limits` of a process with Docker's defaults. `None`
/// if these are high enough. The hard limit stays: it is the administrator's choice, and raising it
/// needs a capability that Docker may lack.
pub(super) fn raised(limits: &str) -> Option<ResourcesUlimits> {
    let line = limits.lines().find_map(|line| line.strip_prefix("Max open files"))?;
    let mut numbers = line.split_whitespace().map(|word| word.parse::<i64>().ok());
    let (soft, hard) = (numbers.next()??, numbers.next()??);
    (soft < hard.min(FILES_MAX)).then(|| ResourcesUlimits {
        name: Some("nofile".to_owned()),
        soft: Some(hard.min(FILES_MAX)),
        hard: Some(hard),
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn soft_limit_is_raised_up_to_the_hard_limit_and_never_lowered() {
        let raised = |soft: i64, hard: i64| {
            let limits =
                format!("Max processes 7 7 processes\nMax open files  {soft}  {hard}  files\n");
            super::raised(&limits).map(|limit| (limit.soft.unwrap(), limit.hard.unwrap()))
        };
        assert_eq!(raised(1024, 524_288), Some((524_288, 524_288)));
        assert_eq!(raised(1024, 1 << 30), Some((1 << 20, 1 << 30)));
        assert_eq!([raised(20_000, 20_000), raised(1 << 30, 1 << 30)], [None, None]);
    }
}
