//! What there is to say about wards whose copies are containers.

use wardkeep_proto::v1::{Containers, ReleaseStanding as Standing, Ward, WardRelease, WardState};

use crate::{
    format::{quoted, some},
    names::short_name,
};

pub fn of(ward: &Ward) -> Option<&Containers> {
    ward.copies.as_ref()?.containers.as_ref()
}

/// Whether somebody has stopped or removed all its containers.
pub fn are_stopped(ward: &Ward) -> bool {
    let is_off = ward.copies.as_ref().is_some_and(|it| it.wanted == 0 && it.problem.is_empty());
    is_off && of(ward).is_some() && ward.state() == WardState::Running
}

fn image(release: &WardRelease) -> &str {
    release.marks.as_ref().map_or("", |marks| &marks.name)
}

/// The command that gives the tag back to the last good image.
pub(crate) fn retag(ward: &Ward) -> Option<String> {
    let releases = ward.copies.as_ref()?.releases.as_ref()?;
    let good = releases.kept.as_ref().filter(|it| it.standing() != Standing::Rejected)?;
    Some(format!("docker tag {} {}", image(good), quoted(&of(ward)?.tag)))
}

/// What the next `up -d` would do, if the tag names an image that the containers do not have, and the command for that.
pub fn other_image(ward: &Ward) -> Option<(String, String)> {
    let (tag, releases) = (&of(ward)?.tag, ward.copies.as_ref()?.releases.as_ref()?);
    let tagged = releases.in_files.as_ref().filter(|it| !image(it).is_empty())?;
    if releases.running.is_empty() || releases.running.iter().any(|it| image(it) == image(tagged)) {
        return None;
    }
    let service = ward.spec.as_ref().and_then(|it| some(&it.release_with)).unwrap_or(short_name(ward));
    let (name, installs) = (image(tagged), "the next `docker compose up -d` would install");
    if let (Standing::Rejected, Some(retag)) = (tagged.standing(), retag(ward)) {
        let what =
            format!("the tag {tag} still names the rejected image {name}, which {installs}; to prevent that");
        return Some((what, retag));
    }
    let what = format!(
        "the tag {tag} names the image {name}, which has not passed, and which {installs}; to try it"
    );
    Some((what, format!("wardkeep deploy {}", quoted(service))))
}
