//! Chooses the size of the parts of an upload. Some services require all parts but the last to be
//! equal, so the size has to be fixed before the length of the backup is known.

use faasm_api::monitor::ClusterUsageView;
use faasm_config::units::parse_size;

use crate::client::ClusterClient;

const MIB: u64 = 1 << 20;
/// The limits of S3.
pub const MAX_PARTS: u64 = 10_000;
const MIN_PART: u64 = 5 * MIB;
const MAX_PART: u64 = 5 << 30;
/// Allows for 78 GiB beyond the estimate, which omits the blobs in a bucket.
const BASE_PART: u64 = 8 * MIB;
/// A backup can exceed the size on disk, because data is added meanwhile or the disks compress it.
const SIZE_MARGIN: u64 = 4;
/// Allows for 800 GiB.
const PART_WITHOUT_ESTIMATE: u64 = 82 * MIB;

pub fn parse(text: &str) -> Result<u64, String> {
    let size = parse_size(text).map_err(|error| error.to_string())?;
    let is_valid = (MIN_PART..=MAX_PART).contains(&size);
    is_valid.then_some(size).ok_or_else(|| "S3 requires parts of 5MiB to 5GiB".to_owned())
}

/// If the cluster does not respond, the request for the backup reports that.
pub fn size_for_cluster(client: &ClusterClient) -> u64 {
    let nodes = client.node_usage::<ClusterUsageView>().into_iter().flat_map(|view| view.nodes);
    let disks = nodes.filter_map(|node| node.usage?.disk);
    size_for(disks.map(|disk| disk.state + disk.modules).reduce(u64::saturating_add))
}

fn size_for(stored_bytes: Option<u64>) -> u64 {
    stored_bytes.map_or(PART_WITHOUT_ESTIMATE, |bytes| {
        (BASE_PART + bytes / MAX_PARTS * SIZE_MARGIN / MIB * MIB).min(MAX_PART)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parts_suffice_for_the_stored_data() {
        assert_eq!(size_for(Some(1 << 30)), BASE_PART);
        assert!(size_for(None) * MAX_PARTS >= 800 << 30);
        for stored in [100 << 30, 800 << 30, 5 << 40] {
            assert!(size_for(Some(stored)) * MAX_PARTS >= SIZE_MARGIN * stored);
        }
    }
}
