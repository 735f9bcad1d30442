# Linux machines, each a node, for VirtualBox and libvirt. `vagrant up` makes the cluster, starts it,
# and says how to use it from this machine: `target/release/faasm nodes --data-dir .vagrant/faasm`.
# `FAASM_NODES=5 vagrant up` makes five (3). Node nN serves clients on https://192.168.56.(10+N):7001.
# The cluster's authority, its file, the admin's token and the binary come from this machine:
# scripts/hosts.d/vagrant puts them into .vagrant/faasm before a machine starts. The release build is
# made when there is none.
# docs/operations/cluster.md describes the variables that choose the box.
require_relative "scripts/hosts.d/vagrant_box"

NODES = Integer(ENV.fetch("FAASM_NODES", "3"))
raise "FAASM_NODES must be 1 to 50" unless (1..50).cover?(NODES)

Vagrant.configure("2") do |config|
  FaasmBox.configure(config.vm, "virtualbox")
  config.vm.synced_folder ".", "/vagrant", disabled: true

  %w[virtualbox libvirt].each do |name|
    config.vm.provider name do |provider, override|
      FaasmBox.configure(override.vm, name)
      provider.cpus = 2
      provider.memory = 2048
    end
  end

  config.trigger.before :up do |trigger|
    trigger.info = "Looking up the checksum of the box"
    trigger.ruby { |_, machine| FaasmBox.resolve_checksum(machine) }
  end

  # For each machine, since libvirt starts them at the same time; only the first one takes long.
  config.trigger.before [:up, :provision, :reload] do |trigger|
    trigger.info = "Making what the machines are provisioned with"
    trigger.run = { path: "scripts/hosts.d/vagrant", args: ["prepare", NODES.to_s] }
  end

  (1..NODES).each do |id|
    config.vm.define "n#{id}" do |machine|
      machine.vm.hostname = "n#{id}"
      address = "192.168.56.#{10 + id}"
      # Older versions of Vagrant write ifcfg files, which Fedora does not read.
      machine.vm.network "private_network", ip: address, auto_config: false
      machine.vm.provision "shell", path: "scripts/hosts.d/vagrant-address", args: [address], run: "always"
      # Each machine gets its own key, and no other.
      machine.vm.synced_folder ".vagrant/faasm/machines/n#{id}", "/faasm", type: "rsync", create: true
      machine.vm.provision "shell", inline: <<~SCRIPT
        set -eu
        bash /faasm/scripts/provision --binary /faasm/faasm --certs /faasm/certs \
          --cluster /faasm/cluster/cluster.toml -- $(sed 's|CLUSTER|/etc/faasm/cluster.toml|' /faasm/arguments)
      SCRIPT
    end
  end

  config.trigger.after [:up, :provision, :reload], only_on: "n#{NODES}" do |trigger|
    trigger.run = { path: "scripts/hosts.d/vagrant", args: ["show", NODES.to_s] }
  end
end
