# Local path of the package that `npm run package` built. Required.
# muster_package: dist/muster_0.6.0_amd64.deb
muster_cluster: my.cluster
muster_admin: admin
# Password of the first administrator; keep it in a vault. Required to create the cluster.
muster_admin_password: ""
# Contents of /etc/muster/muster.json. If empty, the file is not changed.
muster_settings: {}
# The rack or zone of a host. Set it as a host variable.
muster_rack: ""
