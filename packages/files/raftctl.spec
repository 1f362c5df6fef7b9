# The files must stay as they are: bundle.json has their hash.
%global __os_install_post %{nil}
%global __arch_install_post %{nil}
%global debug_package %{nil}
# These links would collide with another package that has one of the same libraries.
%global _build_id_links none
# What RHEL 8 reads, also in FIPS mode, whatever the builder's rpm prefers. 8 is SHA-256.
%global _rpmformat 4
%global _binary_payload @PAYLOAD@
%global _binary_filedigest_algorithm 8
%global _buildhost localhost

Name: raftctl
Version: @VERSION@
Release: @REVISION@
Summary: Automatic failover for MySQL
License: MIT AND LicenseRef-bundled
# The libraries inside are private: no other package may rely on them.
AutoReqProv: no
Requires: glibc >= @GLIBC@
Requires: coreutils
Recommends: ca-certificates

%description
raftctl replaces a failed primary without split brain and without losing an
acknowledged write. This package brings its own Python. It starts and stops no
service: "raftctl bootstrap" sets up and upgrades a cluster.
The licences of all parts are in /usr/lib/raftctl/licenses.

%install
mkdir -p "%{buildroot}"
mv "%{_topdir}/root/usr" "%{buildroot}"

%postun
@AFTER_REMOVAL@

%files
%defattr(-,root,root,-)
/usr/bin/raftctl
/usr/lib/raftctl
/usr/share/raftctl
/usr/share/doc/raftctl
/usr/share/man/man1/raftctl.1.gz
/usr/share/bash-completion/completions/raftctl
/usr/share/fish/vendor_completions.d/raftctl.fish
/usr/share/zsh/site-functions/_raftctl
