# Local path of the package that `npm run package` built. Required.
# muster_package: dist/muster_0.7.0_amd64.deb
muster_cluster: my.cluster
muster_admin: admin
# Password of the first administrator; keep it in a vault. Required to create the cluster.
muster_admin_password: ""
# Contents of /etc/muster/muster.json. If empty, the file is not changed.
muster_settings: {}
# The rack or zone of a host. Set it as a host variable.
muster_rack: ""

# The variables of patch.yml:
# When to reboot a host: `always`, or `if_updated` for one that has installed an update or has /run/reboot-required.
muster_reboot: always
# Moves a host's instances away before its reboot. Single instances need this.
muster_drain: false
# Reboots a host although a workload has nothing on another host to stand in for it.
muster_allow_downtime: false
# How long to wait until a host can go down.
muster_patch_timeout: 10m
