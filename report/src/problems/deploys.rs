//! Deploys in progress, and what is wrong with the releases of services.

use wardkeep_proto::v1::{Deploy, DeployStage, Fleet, Ward};

use crate::{
    deploys,
    finding::{About, Findings},
    format::{list, now, one_line, quoted},
    links,
    names::{connected, path},
    releases,
    services::{Service, by_name, offered},
};

impl Findings {
    pub(super) fn deploys(&mut self, fleet: &Fleet) {
        let is_asked_to_watch = |it: &&Deploy| it.request.as_ref().is_some_and(|it| it.watch.is_some());
        for deploy in fleet.deploys.iter().filter(is_asked_to_watch) {
            if let Some(state) = deploys::watch(deploy, &fleet.deploys, now(fleet)) {
                let subject = deploys::subject(deploy);
                let text = format!("deploy of {subject}: {state}");
                self.notice(&About::Deploy(subject.to_owned()), "deploy", text);
            }
        }

        let mut running = Vec::new();
        for deploy in fleet.deploys.iter().filter(|it| it.stage() != DeployStage::End) {
            let subject = deploys::subject(deploy);
            let it = About::Deploy(subject.to_owned());
            let text = format!("deploy of {subject}: {}", deploys::state(deploy));
            running.push(subject);
            if deploy.stage() == DeployStage::Back && deploy.targets.iter().any(|it| it.rolled) {
                let nodes = list(deploys::awaited(deploy), 5);
                self.problem(&it, "deploy", format!("{text}; the old release is not back on {nodes} yet"));
            } else {
                self.notice(&it, "deploy", text);
            }
        }

        let on_trial = connected(fleet).filter(|it| it.on_trial);
        for name in on_trial.map(|info| &*info.name).filter(|name| !running.contains(name)) {
            let text = format!(
                "node {name} is on trial, and takes no calls; to try it: wardkeep deploy --node {}",
                quoted(name)
            );
            self.notice(&About::Deploy(name.to_owned()), "on_trial", text);
        }
    }

    /// Reports the releases of each service, and names a deploy that may be behind one of its problems.
    pub(super) fn releases<'a>(&mut self, wards: impl Iterator<Item = &'a Ward>, fleet: &Fleet) {
        for Service { name, wards } in
            by_name(wards.filter(|it| !offered(it).is_empty() || it.copies.is_some()))
        {
            if !fleet.deploys.is_empty() {
                self.name_deploy(name, &wards, fleet);
            }
            let mut remarks = releases::remarks(name, &wards, fleet);
            remarks.extend(links::remarks(name, &wards, fleet));
            remarks.extend(links::unknown_service(name, &wards, fleet));
            for remark in remarks {
                let finding = About::Deploy(name.to_owned()).is(remark.kind, remark.text);
                if remark.is_problem { self.problems.push(finding) } else { self.notices.push(finding) }
            }
        }
    }

    fn name_deploy(&mut self, name: &str, wards: &[&Ward], fleet: &Fleet) {
        for problem in self.problems.iter_mut().filter(|it| it.kind != "overload") {
            let unwell = match &problem.subject {
                About::Service(service) if service == name => {
                    let service = Service { name, wards: wards.to_vec() };
                    Vec::from_iter(service.failing().into_iter().map(|(ward, _)| ward))
                }
                About::Ward(of) => wards.iter().copied().filter(|ward| path(ward) == *of).collect(),
                _ => Vec::new(),
            };
            if !unwell.is_empty()
                && let Some(deploy) = releases::suspected_deploy(name, &unwell, fleet)
            {
                problem.text += &format!("; {}", one_line(&deploy));
                return;
            }
        }
    }
}
