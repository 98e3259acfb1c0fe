# The .deb and the .rpm. main.go sets the variables: the source tree, the stage with the
# files that it makes, the version and the architecture.
name: mapgossip
version: ${VERSION}
arch: ${ARCH}
section: net
maintainer: The mapgossip authors <mapgossip@users.noreply.github.com>
homepage: https://github.com/mapgossip/mapgossip
license: Apache-2.0
description: |-
  keeps eBPF maps the same on any number of hosts
  mapgossip copies eBPF maps between hosts as they change. If one firewall dies,
  another continues its connections.
scripts:
  preinstall: preinstall.sh
  postinstall: postinstall.sh
  preremove: preremove.sh
  postremove: postremove.sh
# The unit and the scripts run these programs. Debian counts them as essential, and wants no dependency on them.
overrides:
  rpm:
    depends: [/bin/sh, coreutils, grep, sed]
rpm:
  buildhost: localhost # not the name of the machine: the same source gives the same package
contents:
  - {src: "${STAGE}/mapgossip", dst: /usr/bin/mapgossip, expand: true, file_info: {mode: 0o755}}
  - {src: "${STAGE}/mapgossip.service", dst: /usr/lib/systemd/system/mapgossip.service, expand: true, file_info: {mode: 0o644}}
  - {src: "${STAGE}/man/*", dst: /usr/share/man/man1/, expand: true, file_info: {mode: 0o644}}
  - {src: "${STAGE}/copyright", dst: /usr/share/doc/mapgossip/copyright, expand: true, file_info: {mode: 0o644}}
  - {src: "${STAGE}/licenses.txt", dst: /usr/share/doc/mapgossip/licenses.txt, expand: true, file_info: {mode: 0o644}}
  - {src: "${STAGE}/changelog.Debian.gz", dst: /usr/share/doc/mapgossip/changelog.Debian.gz, packager: deb, expand: true, file_info: {mode: 0o644}}
  - {src: "${STAGE}/overrides", dst: /usr/share/lintian/overrides/mapgossip, packager: deb, expand: true, file_info: {mode: 0o644}}
  # The guides, and what other programs load: keepalived's files, alert rules, the dashboard.
  - {src: "${STAGE}/doc", dst: /usr/share/doc/mapgossip, type: tree, expand: true}
  - {src: "${STAGE}/share", dst: /usr/share/mapgossip, type: tree, expand: true}
  # A second copy, because SELinux labels a file by its place: keepalived may run it only from here.
  - {src: "${STAGE}/share/keepalived/mapgossip.sh", dst: /usr/libexec/keepalived/mapgossip.sh, expand: true, file_info: {mode: 0o755}}
  - {src: "${SOURCE}/cmd/mapgossip/completion/bash", dst: /usr/share/bash-completion/completions/mapgossip, expand: true, file_info: {mode: 0o644}}
  - {src: "${SOURCE}/cmd/mapgossip/completion/zsh", dst: /usr/share/zsh/vendor-completions/_mapgossip, packager: deb, expand: true, file_info: {mode: 0o644}}
  - {src: "${SOURCE}/cmd/mapgossip/completion/zsh", dst: /usr/share/zsh/site-functions/_mapgossip, packager: rpm, expand: true, file_info: {mode: 0o644}}
  - {src: "${SOURCE}/cmd/mapgossip/completion/fish", dst: /usr/share/fish/vendor_completions.d/mapgossip.fish, expand: true, file_info: {mode: 0o644}}
  # The keys lie here too.
  - {dst: /etc/mapgossip, type: dir, file_info: {mode: 0o700}}
  - {packager: rpm, type: config|noreplace, src: "${STAGE}/etc/*", dst: /etc/mapgossip/, expand: true, file_info: {mode: 0o600}}
  # dpkg would ask about an edited conffile whenever the example changes, so postinstall.sh copies the example.
  - {packager: deb, src: "${STAGE}/etc/*", dst: /usr/share/mapgossip/etc/, expand: true, file_info: {mode: 0o644}}
  # rpm would remove the settings of an installation of the first release. dpkg keeps them.
  - {dst: /etc/mapgossip/mapgossip.env, type: ghost, packager: rpm, file_info: {mode: 0o600}}
