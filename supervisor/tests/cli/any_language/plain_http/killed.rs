//! What becomes of programs when `up` is killed.

use super::*;

/// Notes its start, each stop signal and its end. It prints more than a pipe holds while it saves, and waits for a file.
const SAVES: &str = r#"
echo "$1 starts $$" >>notes
trap 'echo "$1 got it" >>notes; stops=1' USR1
until [ "$stops" ]; do sleep 0.02 & wait; done
seq 100000 && seq 100000 >&2 || exit 1
until [ -e "$1-may-end" ]; do sleep 0.02; done
echo "$1 saved" >>notes
"#;

impl Folder {
    fn saving_ward(&self, name: &str, keys: &str) -> String {
        self.site.write("saves.sh", SAVES);
        let stops = "stop_signal = 'SIGUSR1'\nstop_to = 'program'";
        format!("[[ward]]\nname = '{name}'\ncommand = 'sh saves.sh {name}'\n{stops}\n{keys}\n")
    }

    /// Without the PIDs.
    fn saving_notes(&self) -> Vec<String> {
        let notes = fs::read_to_string(self.site.path("notes")).unwrap_or_default();
        notes
            .lines()
            .map(|line| line.trim_end_matches(|c: char| c == ' ' || c.is_ascii_digit()).to_owned())
            .collect()
    }

    async fn has_noted(&self, note: &str, times: usize) {
        until(|| self.saving_notes().iter().filter(|it| *it == note).count() >= times).await;
    }

    fn first_pid(&self) -> u32 {
        fs::read_to_string(self.site.path("notes"))
            .unwrap()
            .split_whitespace()
            .nth(2)
            .unwrap()
            .parse()
            .unwrap()
    }
}

#[tokio::test]
async fn programs_save_in_the_order_of_after_and_only_their_own_wards_wait_for_them() {
    with_folder(async |folder| {
        let wards = [
            folder.web_ward("web", ""),
            folder.saving_ward("db", "grace = '10m'\nstart_timeout = '3s'"),
            folder.saving_ward("mail", "grace = '10m'\nafter = ['db']\ncopies = 2"),
        ];
        folder.write(&wards.concat());
        let (mut up, _) = folder.up_web("", 3).await;
        folder.has_noted("mail starts", 2).await;
        folder.has_noted("db starts", 1).await;
        up.child.kill().await.unwrap();
        folder.has_noted("mail got it", 2).await;

        let (mut up, web) = folder.up_web("", 1).await;
        web.ok("GET /pid").await;
        folder.shows("ward show db", &format!("waits until PID {}", folder.first_pid())).await;
        folder.site.write("mail-may-end", "");
        folder.has_noted("db got it", 1).await;
        sleep(Duration::from_millis(3_500)).await;
        folder.site.write("db-may-end", "");

        folder.has_noted("mail starts", 4).await;
        let expected = ["mail got it", "mail got it", "mail saved", "mail saved", "db got it", "db saved"];
        assert_eq!(folder.saving_notes()[3..9], expected);
        assert_eq!(folder.incarnation_of("db").await, 1);

        // Without their folder, they would wait for their whole grace.
        tokio::join!(folder.ok("down"), up.ended());
    })
    .await;
}

#[tokio::test]
async fn after_an_upgrade_a_program_gets_its_signal_and_is_killed_after_its_grace() {
    with_folder(async |folder| {
        folder.write(&[folder.web_ward("web", ""), folder.saving_ward("db", "grace = '2s'")].concat());
        let (mut up, _) = folder.up_web("", 1).await;
        folder.has_noted("db starts", 1).await;
        folder.ok("upgrade -y").await;

        let killed_at = tokio::time::Instant::now();
        up.child.kill().await.unwrap();
        until(|| !lives(folder.first_pid())).await;
        assert!(killed_at.elapsed() >= Duration::from_millis(1_900));
        assert_eq!(folder.saving_notes(), ["db starts", "db got it"]);
    })
    .await;
}

#[tokio::test]
async fn a_program_that_is_stopping_gets_no_second_signal() {
    with_folder(async |folder| {
        folder.write(&[folder.web_ward("web", ""), folder.saving_ward("db", "grace = '10m'")].concat());
        let (mut up, web) = folder.up_web("", 1).await;
        let of_web = web.ok("GET /pid").await.parse().unwrap();
        folder.has_noted("db starts", 1).await;
        folder.ok("ward stop db -y --detach").await;
        folder.has_noted("db got it", 1).await;

        up.child.kill().await.unwrap();
        until(|| !lives(of_web)).await;
        folder.site.write("db-may-end", "");
        until(|| !lives(folder.first_pid())).await;
        assert_eq!(folder.saving_notes(), ["db starts", "db got it", "db saved"]);
    })
    .await;
}

#[tokio::test]
async fn a_program_ends_even_if_the_guard_is_killed_too() {
    with_folder(async |folder| {
        folder.write(&[folder.web_ward("web", ""), folder.saving_ward("db", "grace = '10m'")].concat());
        let (mut up, _) = folder.up_web("", 1).await;
        folder.has_noted("db starts", 1).await;

        signal(up.pid(), Signal::SIGSTOP);
        let threads = fs::read_dir(format!("/proc/{}/task", up.pid())).unwrap();
        let children =
            String::from_iter(threads.flat_map(|it| fs::read_to_string(it.unwrap().path().join("children"))));
        let is_guard = |pid: &&str| {
            fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap().contains("wardkeep-guard")
        };
        signal(children.split_whitespace().find(is_guard).unwrap().parse().unwrap(), Signal::SIGKILL);
        up.child.kill().await.unwrap();
        until(|| !lives(folder.first_pid())).await;
    })
    .await;
}
