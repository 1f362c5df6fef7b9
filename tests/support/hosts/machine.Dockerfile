# The disk of a virtual machine: a container host, with Debian 12's kernel, AppArmor and SELinux; see machine_image.py.
ARG HOST
FROM ${HOST}
RUN export DEBIAN_FRONTEND=noninteractive \
 && sed 's/ sid / bookworm /' /etc/apt/sources.list.d/sid.list > /etc/apt/sources.list.d/kernel.list \
 && printf 'Package: *\nPin: release n=bookworm\nPin-Priority: 40\n' > /etc/apt/preferences.d/kernel \
 && systemctl unmask systemd-udevd.service \
 && apt-get update -qq -o Acquire::Check-Valid-Until=false \
 && apt-get install -y -qq --no-install-recommends udev kmod zstd initramfs-tools apparmor auditd python3-apt \
      selinux-policy-default policycoreutils-python-utils \
 && echo MODULES=list > /etc/initramfs-tools/conf.d/small \
 && printf '%s\n' virtio_pci virtio_blk virtio_net virtio_rng ext4 crc32c_generic >> /etc/initramfs-tools/modules \
 && apt-get install -y -qq --no-install-recommends linux-image-cloud-amd64/bookworm \
 && rm -rf /etc/apt/sources.list /etc/apt/sources.list.d/* /var/lib/apt/lists/* /var/cache/apt/archives/*.deb
RUN rm -r /etc/systemd/system/ssh.service.d && ssh-keygen -q -t ed25519 -N '' -f /etc/ssh/ssh_host_ed25519_key \
 && systemd-machine-id-setup && echo '/dev/vda / ext4 defaults 0 0' > /etc/fstab \
 && systemctl enable apparmor.service auditd.service
