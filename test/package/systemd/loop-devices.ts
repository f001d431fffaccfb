const UNIT = `[Unit]
Before=muster.service
[Service]
Type=oneshot
ExecStart=bash -c 'mknod /dev/loop-control c 10 237; for n in {0..255}; do mknod /dev/loop$$n b 7 $$n; done'
[Install]
WantedBy=multi-user.target`;

/** A script that gives a test host the loop devices that containers need, also after a reboot. It has none of its own. */
export const ADD_LOOP_DEVICES = `cat >/etc/systemd/system/loop-devices.service <<'END'\n${UNIT}\nEND
  systemctl enable --quiet --now loop-devices`;
