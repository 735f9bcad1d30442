//! `vagrant up` verifies its box. The box is a local file, and the provider starts no machine.

use std::process::Command;

use faasm_harness::require;

use super::{has, root, text};

/// A provider that only downloads the box.
const PROVIDER: &str = r#"
class MockProvider < Vagrant.plugin("2", :provider)
  def action(_name)
    Vagrant::Action::Builder.build(Vagrant::Action::Builtin::HandleBox)
  end

  def state
    Vagrant::MachineState.new(:not_created, "", "")
  end
end

class MockPlugin < Vagrant.plugin("2")
  name "mock"
  provider(:mock) { MockProvider }
end
"#;

/// Copies the Vagrantfile without the script that builds a cluster, and creates a box.
const SETUP: &str = r#"
mkdir -p scripts/hosts.d
cat provider.rb "$0/Vagrantfile" >Vagrantfile
cp "$0"/scripts/hosts.d/vagrant?* scripts/hosts.d
echo '#!/bin/sh' >scripts/hosts.d/vagrant
chmod +x scripts/hosts.d/vagrant
echo other >test.box
sha256sum test.box >wrong
echo '{"provider": "mock"}' >metadata.json
tar -cf test.box metadata.json
sha256sum --tag metadata.json test.box >right
"#;

#[test]
fn a_box_is_added_only_if_it_has_the_published_checksum() {
    if !require(has("vagrant"), "there is no vagrant") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("provider.rb"), PROVIDER).unwrap();
    let setup = Command::new("sh").args(["-ec", SETUP]).arg(root()).current_dir(&dir).status();
    assert!(setup.unwrap().success());
    let url = |file| format!("file://{}/{file}", dir.path().display());
    for (variable, value, expected) in [
        ("FAASM_BOX_SHA256", "0".repeat(64), "did not match"),
        ("FAASM_BOX_CHECKSUMS_URL", url("wrong"), "did not match"),
        ("FAASM_BOX_CHECKSUMS_URL", url("right"), "Successfully added"),
    ] {
        let output = Command::new("vagrant")
            .args(["up", "n1", "--provider=mock"])
            .current_dir(&dir)
            .env("FAASM_BOX_URL", url("test.box"))
            .env(variable, value)
            .env("VAGRANT_HOME", dir.path().join("home"))
            .env("VAGRANT_DEFAULT_PROVIDER", "mock")
            .env("VAGRANT_NO_PLUGINS", "1")
            .env("VAGRANT_CHECKPOINT_DISABLE", "1")
            .output()
            .unwrap();
        assert!(text(&output).contains(expected), "{}", text(&output));
    }
}
