# Names the Vagrant box by a URL and a SHA-256 checksum, so that no box registry is needed.
require "digest"
require "open3"

module FaasmBox
  # Fedora publishes boxes for both providers itself, and archives a release at its end of life.
  DIRECTORIES = [
    "https://dl.fedoraproject.org/pub/fedora/linux/releases/44/Cloud/x86_64/images",
    "https://archives.fedoraproject.org/pub/archive/fedora/linux/releases/44/Cloud/x86_64/images",
  ].freeze
  BOXES = {
    "libvirt" => "Fedora-Cloud-Base-Vagrant-libvirt-44-1.7.x86_64.vagrant.libvirt.box",
    "virtualbox" => "Fedora-Cloud-Base-Vagrant-VirtualBox-44-1.7.x86_64.vagrant.virtualbox.box",
  }.freeze
  CHECKSUMS = "Fedora-Cloud-44-1.7-x86_64-CHECKSUM"
  # Vagrant skips the verification if the checksum is empty. No box matches this one.
  UNRESOLVED = "unresolved"

  module_function

  def variable(name)
    ENV[name] unless ENV.fetch(name, "").strip.empty?
  end

  def urls(name, default_file)
    variable(name) ? [variable(name)] : DIRECTORIES.map { |directory| "#{directory}/#{default_file}" }
  end

  # Uses no network, because every Vagrant command loads the configuration.
  def configure(vm, provider)
    checksum = variable("FAASM_BOX_SHA256")
    if variable("FAASM_BOX_URL") && !checksum && !variable("FAASM_BOX_CHECKSUMS_URL")
      abort "FAASM_BOX_URL requires FAASM_BOX_SHA256 or FAASM_BOX_CHECKSUMS_URL"
    end
    vm.box_url = urls("FAASM_BOX_URL", BOXES.fetch(provider))
    # Vagrant caches boxes by name, and verifies only those that it downloads.
    vm.box = "faasm-#{Digest::SHA256.hexdigest("#{vm.box_url.first} #{checksum}")[0, 12]}"
    vm.box_download_checksum_type = "sha256"
    vm.box_download_checksum = checksum || UNRESOLVED
  end

  # Takes the checksum from the publisher's file, if the box has yet to be downloaded.
  def resolve_checksum(machine)
    vm = machine.config.vm
    return if machine.box || vm.box_download_checksum != UNRESOLVED

    file = File.basename(vm.box_url.first)
    failures = urls("FAASM_BOX_CHECKSUMS_URL", CHECKSUMS).map do |url|
      text, error, status = Open3.capture3("curl", "-fsSL", "--max-time", "60", "--proto-redir", "=https", "--url", url)
      checksum = status.success? && find_checksum(text, file)
      return vm.box_download_checksum = checksum if checksum

      "#{url}: #{status.success? ? "does not list it" : error.strip}"
    end
    abort "Failed to find the checksum of #{file}; set FAASM_BOX_SHA256.\n#{failures.join("\n")}"
  end

  # Reads the output of sha256sum, with or without --tag.
  def find_checksum(text, file)
    name = Regexp.escape(file)
    text[/^SHA256 \(#{name}\) = (\h{64})\s*$/, 1] || text[/^(\h{64}) [ *]#{name}\s*$/, 1]
  end
end
