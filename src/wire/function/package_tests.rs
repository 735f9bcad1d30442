use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::*;

fn module() -> Bytes {
    wat::parse_str(r#"(module $named (func (export "_start")))"#).unwrap().into()
}

fn with_sections(module: &[u8], sections: &[(&str, &[u8])]) -> Bytes {
    let mut bytes = module.to_vec();
    for (name, data) in sections {
        CustomSection { name: (*name).into(), data: (*data).into() }.append_to(&mut bytes);
    }
    bytes.into()
}

fn random_package(rng: &mut StdRng) -> Package {
    let layers: Vec<_> = (0..rng.random_range(0..=MAX_LAYERS))
        .map(|index| {
            let archive: Vec<u8> = (0..rng.random_range(0..300)).map(|_| rng.random()).collect();
            PackageLayer { name: format!("l{index}"), archive: PackagePart::Inline(archive.into()) }
        })
        .collect();
    let working_directory_layer = layers.last().map(|layer| layer.name.clone());
    let (snapshot, stdout_is_output) = rng.random();
    let defaults = PackageDefaults { snapshot, stdout_is_output, working_directory_layer };
    let mask: u8 = rng.random();
    let package = Package { module: PackagePart::Inline(module()), layers, defaults };
    package.thin(|hash| (hash.0[0] ^ mask).is_multiple_of(3))
}

#[test]
fn any_other_file_is_returned_as_the_module() {
    let truncated = with_sections(&module(), &[("faasm.layer.a", b"1"), ("faasm.layer.b", b"12")]);
    let truncated = truncated.slice(..truncated.len() - 1);
    for file in [module(), Bytes::new(), Bytes::from_static(b"\x7fELF"), truncated] {
        let package = Package::parse(&file).unwrap();
        assert_eq!(package.encode(), file);
        assert_eq!(package.module, PackagePart::Inline(file));
    }
}

#[test]
fn a_section_that_a_tool_appended_later_belongs_to_the_module() {
    let bytes = with_sections(&module(), &[("faasm.layer.app", b"tar"), ("signature", b"x")]);
    let expected = with_sections(&module(), &[("signature", b"x")]);
    assert_eq!(Package::parse(&bytes).unwrap().module, PackagePart::Inline(expected));
}

#[test]
fn invalid_packages_are_rejected_with_the_cause() {
    let error = |sections: &[(&str, &[u8])]| {
        Package::parse(&with_sections(&module(), sections)).unwrap_err()
    };
    for name in ["", "..", "a/b", "ä"] {
        let section = format!("faasm.layer.{name}");
        assert_eq!(error(&[(&section, b"")]), InvalidPackage::LayerName(name.into()));
    }
    assert_eq!(
        error(&[("faasm.layer.a", b""), ("faasm.stored-layer.a", &[0; 32])]),
        InvalidPackage::DuplicateLayer("a".into())
    );
    assert_eq!(error(&[("faasm.stored-layer.a", &[0; 31])]), InvalidPackage::Hash);
    assert_eq!(error(&[(STORED_MODULE, &[0; 32])]), InvalidPackage::TwoModules);
    assert_eq!(
        error(&[(DEFAULTS, b"{}"), (DEFAULTS, b"{}")]),
        InvalidPackage::DuplicateSection(DEFAULTS)
    );
    assert!(matches!(error(&[(DEFAULTS, br#"{"snapshop":true}"#)]), InvalidPackage::Defaults(_)));
    assert_eq!(
        error(&[(DEFAULTS, br#"{"working_directory_layer":"app"}"#)]),
        InvalidPackage::UnknownLayer("app".into())
    );
    let names: Vec<_> = (0..=MAX_LAYERS).map(|index| format!("faasm.layer.l{index}")).collect();
    let sections: Vec<(&str, &[u8])> = names.iter().map(|name| (name.as_str(), &b""[..])).collect();
    assert_eq!(error(&sections), InvalidPackage::TooManyLayers);
}

#[test]
fn random_packages_round_trip_and_damage_never_panics() {
    let mut rng = StdRng::seed_from_u64(1);
    for _ in 0..300 {
        let package = random_package(&mut rng);
        let bytes = package.encode();
        assert_eq!(Package::parse(&bytes.clone().into()), Ok(package));
        for _ in 0..20 {
            let mut damaged = bytes.clone();
            damaged[rng.random_range(0..bytes.len())] = rng.random();
            damaged.truncate(rng.random_range(0..2 * bytes.len()));
            if let Ok(parsed) = Package::parse(&damaged.into()) {
                assert_eq!(Package::parse(&parsed.encode().into()), Ok(parsed));
            }
        }
    }
}
