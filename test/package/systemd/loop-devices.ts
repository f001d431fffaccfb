/** A script that gives a test host the devices that containers and their volumes need, also after a reboot. It has none of its own. */
export const ADD_LOOP_DEVICES = `{ echo 'c /dev/loop-control 0660 - - - 10:237'; echo 'c /dev/fuse 0666 - - - 10:229'
  for n in {0..255}; do echo "b /dev/loop$n 0660 - - - 7:$n"; done; } >/etc/tmpfiles.d/loop.conf
  systemd-tmpfiles --create loop.conf`;
