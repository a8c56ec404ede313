//! Users stay logged in at a program that keeps its sessions in memory.

use std::collections::BTreeSet;

use super::*;

/// A browser that has logged in.
struct User {
    cookies: Vec<String>,
    /// The process that has its session.
    pid: String,
}

impl User {
    async fn enter(web: &Web) -> Self {
        let mut user = Self { cookies: Vec::new(), pid: String::new() };
        user.pid = user.ask(web, "POST /enter").await.body;
        user
    }

    async fn ask(&mut self, web: &Web, request: &str) -> Reply {
        let reply = web.ask_with(request, &format!("Cookie: {}\n", self.cookies.join("; "))).await;
        for cookie in
            reply.head.lines().filter_map(|line| line.strip_prefix("set-cookie: ")?.split(';').next())
        {
            self.cookies.retain(|known| known.split('=').next() != cookie.split('=').next());
            self.cookies.push(cookie.to_owned());
        }
        reply
    }

    async fn assert_known(&mut self, web: &Web, page: &str) {
        let reply = self.ask(web, page).await;
        assert_eq!((reply.status, &reply.body), (200, &self.pid), "{page}");
    }
}

/// Logs users in until each of so many servers has some.
async fn users_everywhere(web: &Web, servers: usize) -> Vec<User> {
    let mut users = Vec::<User>::new();
    while users.len() < 9 || BTreeSet::from_iter(users.iter().map(|user| &user.pid)).len() < servers {
        let user = User::enter(web).await;
        users.extend(user.pid.parse::<u32>().is_ok().then_some(user));
    }
    users
}

#[tokio::test]
async fn a_session_stays_with_the_copy_that_has_set_its_cookie_however_slow_or_bad_its_requests_are() {
    with_folder(async |folder| {
        let keys = "copies = 3\n[proxy]\naffinity = 'cookie:sid'\ndelay = '50ms'";
        folder.write(&folder.web_ward("web", keys));
        let (_up, web) = folder.up_web("", 3).await;
        let mut users = users_everywhere(&web, 3).await;
        for _ in 0..3 {
            for user in &mut users {
                user.assert_known(&web, "GET /account").await;
            }
        }

        for _ in 0..8 {
            users[0].assert_known(&web, "GET /account?0.2").await;
            assert_eq!(users[0].ask(&web, "GET /fail?failed").await.status, 500);
        }
        assert_eq!(folder.site.lines("failed"), vec![users[0].pid.clone(); 8]);
        for user in &mut users {
            user.assert_known(&web, "GET /account").await;
        }
    })
    .await;
}

#[tokio::test]
async fn at_a_restart_the_users_of_each_copy_move_to_its_replacement() {
    with_folder(async |folder| {
        folder.write(&folder.web_ward("web", "copies = 3\nsticky = true"));
        let (_up, web) = folder.up_web("", 3).await;
        let mut users = users_everywhere(&web, 3).await;
        folder.ok("ward restart web -y").await;

        let mut moves = BTreeSet::new();
        for user in &mut users {
            let new = user.ask(&web, "POST /enter").await.body;
            moves.insert((std::mem::replace(&mut user.pid, new.clone()), new));
            user.assert_known(&web, "GET /account").await;
        }
        assert_eq!(moves.len(), 3, "{moves:?}");
        assert_eq!(BTreeSet::from_iter(moves.iter().map(|(_, new)| new)).len(), 3, "{moves:?}");
    })
    .await;
}

#[tokio::test]
async fn the_sticky_cookie_works_at_another_proxy_with_more_members_and_moves_only_if_its_member_is_gone() {
    with_folder(async |folder| {
        folder.site.write("web.py", include_str!("web.py"));
        let addresses = [(); 3].map(|()| Site::empty().address);
        let mut servers = Vec::from_iter(addresses.iter().map(|address| folder.web_server(address)));
        let (_first, web) = folder.web_proxy("--sticky", &addresses[..2]).await;
        let mut users = users_everywhere(&web, 2).await;

        let (_second, other) = folder.web_proxy("--sticky", &addresses).await;
        users_everywhere(&other, 3).await;
        for user in &mut users {
            for _ in 0..4 {
                assert_eq!(user.ask(&other, "GET /fail?failed").await.status, 500);
            }
            user.assert_known(&other, "GET /account").await;
        }

        let dead = servers.remove(0);
        let dead_pid = dead.pid().to_string();
        dead.killed().await;
        for user in &mut users {
            if user.pid == dead_pid {
                user.pid = user.ask(&other, "POST /enter").await.body;
            }
            user.assert_known(&other, "GET /account").await;
        }
    })
    .await;
}

#[tokio::test]
async fn the_redirect_or_4xx_of_a_hedge_does_not_beat_the_first_attempt() {
    with_folder(async |folder| {
        folder.write("[proxy]\ndelay = '100ms'");
        let flags = format!("--protocol http --copies 2 --workers 8 -- {} -B web.py", folder.python);
        let (_up, web) = folder.up_web(&flags, 2).await;
        for status in [302, 400] {
            assert_eq!(web.hedged(&format!("GET /first?{status}")).await, "first");
        }
    })
    .await;
}

#[tokio::test]
async fn sessions_outlast_upgrades() {
    for keys in ["sticky = true", "[proxy]\naffinity = 'cookie:sid'"] {
        with_folder(async |folder| {
            folder.write(&folder.web_ward("web", &format!("copies = 3\n{keys}")));
            let (_up, web) = folder.up_web("", 3).await;
            let mut users = users_everywhere(&web, 3).await;
            for _ in 0..2 {
                users.extend(tokio::join!(folder.ok("upgrade"), users_everywhere(&web, 3)).1);
                for user in &mut users {
                    user.assert_known(&web, "GET /account").await;
                }
            }
        })
        .await;
    }
}

/// Saves several things at once. They all have to reach the user's server, one after the other.
async fn assert_takes_turns(web: &Web) {
    let user = users_everywhere(web, 2).await.remove(0);
    let cookies = format!("Cookie: {}\n", user.cookies.join("; "));
    let saves = (0..4).map(|_| web.ask_with("POST /alone", &cookies));
    for reply in futures_util::future::join_all(saves).await {
        assert_eq!((reply.status, &reply.body), (200, &user.pid));
    }
}

#[tokio::test]
async fn a_session_waits_for_a_worker_of_its_own_copy() {
    with_folder(async |folder| {
        let ward = folder.web_ward("web", "copies = 2\nsticky = true");
        folder.write(&ward.replace("'http'", "'http', workers = 1"));
        let (_up, web) = folder.up_web("", 2).await;
        assert_takes_turns(&web).await;
    })
    .await;
}

#[tokio::test]
async fn a_session_waits_for_a_worker_of_its_own_member() {
    with_folder(async |folder| {
        folder.site.write("web.py", include_str!("web.py"));
        let addresses = [Site::empty().address, Site::empty().address];
        let _servers = Vec::from_iter(addresses.iter().map(|address| folder.web_server(address)));
        let (_proxy, web) = folder.web_proxy("--sticky --workers 1", &addresses).await;
        assert_takes_turns(&web).await;
    })
    .await;
}
