//! The engine's images, and our own tags on them.
//!
//! The containerd image store removes an image with its last tag, even if containers run it. A deploy needs it: for its
//! defaults, and to go back.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bollard::{
    errors::Error,
    models::{ImageConfig, ImageInspect, ImageManifestSummary, ImageManifestSummaryKindEnum},
    query_parameters::{InspectImageOptions, ListImagesOptions, RemoveImageOptions, TagImageOptions},
};
use chrono::Utc;
use tokio::time::timeout;
use wardkeep_node::containers::short_id;

use super::{Compose, container::Known, if_present, settings::IMAGE, unless_absent};
use crate::engine::describe;

/// Its tags are PROJECT.SERVICE.ID.
pub(super) const REPOSITORY: &str = "wardkeep-kept";

/// So many images that a service no longer runs keep their tags. A rejected one must not push out the one for an undo.
const EARLIER_IMAGES: usize = 2;

/// After this time, what the engine has refused is tried again.
const RETRY_INTERVAL: Duration = Duration::from_secs(300);

/// The tags to remove. `unused` has the time at which each was last of use.
fn outdated(mut unused: Vec<(&str, i64)>) -> Vec<&str> {
    unused.sort_by_key(|(_, at)| Reverse(*at));
    let mut counts = BTreeMap::<_, usize>::new();
    let tags = unused.into_iter().map(|(tag, _)| tag);
    tags.filter(|tag| {
        let count = counts.entry(tag.rsplit_once('.').map(|(service, _)| service)).or_default();
        *count += 1;
        *count > EARLIER_IMAGES
    })
    .collect()
}

/// The manifest that a container like `old` would run.
fn manifest_for(old: &Known, mut manifests: Vec<ImageManifestSummary>) -> Option<String> {
    let platform = old.inspected.image_manifest_descriptor.as_ref().and_then(|it| it.platform.as_ref());
    manifests.retain(|it| it.available && it.kind == Some(ImageManifestSummaryKindEnum::IMAGE));
    let fitting = manifests.iter().find(|it| it.image_data.as_ref().map(|it| &it.platform) == platform);
    fitting.or(manifests.first()).map(|it| it.id.clone())
}

impl Compose {
    /// Finds out which images there are, and which one the tag of each service names.
    pub async fn look_at_images(&self) -> Result<(), Error> {
        let _in_order = self.asking.lock().await;
        // An earlier release may have become the parent of another image.
        let listed =
            self.docker.list_images(Some(ListImagesOptions { all: true, ..Default::default() })).await?;
        let (tags, mut tagged) = (self.project.lock().tags(), BTreeMap::new());
        for tag in tags {
            let image = if_present(self.image(&tag).await)?;
            tagged.insert(tag, image.and_then(|it| it.id));
        }
        let mut project = self.project.lock();
        (project.images, project.tagged) =
            (Arc::new(BTreeSet::from_iter(listed.into_iter().map(|it| it.id))), tagged);
        project.publish();
        Ok(())
    }

    pub(super) async fn image(&self, name: &str) -> Result<ImageInspect, Error> {
        self.docker.inspect_image(name, None::<InspectImageOptions>).await
    }

    pub(super) async fn defaults_of(&self, image: &str) -> Result<ImageConfig, Error> {
        Ok(self.image(image).await?.config.unwrap_or_default())
    }

    /// What the Compose that has made `old` calls the image with this ID. From 5.4 on, that is its manifest if the store has those.
    pub(super) async fn digest_for_compose(&self, old: &Known, image: &str) -> Result<String, Error> {
        // Some builds of Compose leave the label of their version empty.
        let manifest = old.inspected.image_manifest_descriptor.as_ref().and_then(|it| it.digest.as_deref());
        if manifest.is_none() || manifest != old.label(IMAGE) {
            return Ok(image.to_owned());
        }
        let options = ListImagesOptions { all: true, manifests: true, ..Default::default() };
        let found = self.docker.list_images(Some(options)).await?.into_iter().find(|it| it.id == image);
        Ok(found.and_then(|it| manifest_for(old, it.manifests?)).unwrap_or_else(|| image.to_owned()))
    }

    /// Tags the images of the services that can be deployed, and removes our tags from those that are long out of use.
    pub(super) async fn keep_images(&self) -> ! {
        let mut running = self.project.lock().running_images.subscribe();
        let mut used_at = BTreeMap::new();
        let mut has_warned = false;
        loop {
            let tag_of = |(service, image): &(String, String)| {
                (format!("{}.{service}.{}", self.name, short_id(image)), image.clone())
            };
            let wanted = BTreeMap::from_iter(running.borrow_and_update().iter().map(tag_of));
            used_at.extend(wanted.keys().map(|tag| (tag.clone(), Utc::now().timestamp())));
            if let Err(error) = self.set_tags(&wanted, &mut used_at).await
                && !std::mem::replace(&mut has_warned, true)
            {
                tracing::warn!(
                    "cannot tag the running images, so a build may remove them before a deploy: {}; let the socket proxy pass POST /images/ID/tag",
                    describe(&error)
                );
            }
            let _ = timeout(RETRY_INTERVAL, running.changed()).await;
        }
    }

    /// `wanted` has the image of each tag.
    async fn set_tags(
        &self,
        wanted: &BTreeMap<String, String>,
        used_at: &mut BTreeMap<String, i64>,
    ) -> Result<(), Error> {
        let listed = self.docker.list_images(None::<ListImagesOptions>).await?;
        let mut ours = BTreeMap::new();
        for image in &listed {
            let tags =
                image.repo_tags.iter().filter_map(|name| name.strip_prefix(REPOSITORY)?.strip_prefix(':'));
            let of_project = tags.filter(|tag| tag.split('.').next() == Some(&self.name));
            ours.extend(of_project.map(|tag| (tag, used_at.get(tag).copied().unwrap_or(image.created))));
        }

        for (tag, image) in wanted {
            if ours.remove(tag.as_str()).is_none() {
                let options = TagImageOptions { repo: Some(REPOSITORY.to_owned()), tag: Some(tag.clone()) };
                unless_absent(self.docker.tag_image(image, Some(options)).await)?;
            }
        }

        for tag in outdated(ours.into_iter().collect()) {
            used_at.remove(tag);
            let options = RemoveImageOptions { force: false, noprune: true, platforms: None };
            // Another service may still run it.
            if let Err(error) =
                self.docker.remove_image(&format!("{REPOSITORY}:{tag}"), Some(options), None).await
            {
                tracing::debug!("the tag {REPOSITORY}:{tag} stays: {}", describe(&error));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_service_keeps_its_last_two_earlier_images() {
        let unused = vec![("shop.web.a", 2), ("shop.web.b", 1), ("shop.web.c", 3), ("shop.web.v2.d", 0)];
        assert_eq!(outdated(unused), ["shop.web.b"]);
    }

    #[test]
    fn the_manifest_is_that_of_the_platform_and_no_attestation() {
        let manifest = |(id, kind, architecture)| {
            let data = json!({ "Platform": { "architecture": architecture }, "Containers": [], "Size": { "Unpacked": 0 } });
            json!({ "ID": id, "Kind": kind, "Available": true, "Descriptor": {}, "Size": { "Total": 0, "Content": 0 }, "ImageData": data })
        };
        let all =
            [("a", "attestation", "amd64"), ("b", "image", "arm64"), ("c", "image", "amd64")].map(manifest);
        let old =
            Known::of(json!({ "ImageManifestDescriptor": { "platform": { "architecture": "amd64" } } }));
        assert_eq!(manifest_for(&old, serde_json::from_value(json!(all)).unwrap()).as_deref(), Some("c"));
    }
}
