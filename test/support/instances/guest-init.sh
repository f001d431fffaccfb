#!/bin/busybox sh
# Init script of the test VM: runs a shell on the serial port, and acpid for the power button.
/bin/busybox --install -s /bin
mount -t devtmpfs dev /dev
mount -t proc proc /proc
mount -t sysfs sys /sys
for module in /modules/*; do insmod "$module"; done
mkdir -p /etc/acpi/PWRF /var/log /var/run
printf '#!/bin/sh\necho the button was pressed >/dev/console\npoweroff -f\n' >/etc/acpi/PWRF/00000080
chmod +x /etc/acpi/PWRF/00000080
acpid
stty -echo
echo the guest is up
PS1= exec setsid cttyhack sh
