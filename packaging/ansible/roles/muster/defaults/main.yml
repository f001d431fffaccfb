# The package on this machine, as `npm run package` has made it. Required.
# muster_package: dist/muster_0.4.0_amd64.deb
muster_cluster: my.cluster
muster_admin: admin
# Password of the first administrator; keep it in a vault. Needed when the cluster is made.
muster_admin_password: ""
# What /etc/muster/muster.json is to hold; left alone while this is empty.
muster_settings: {}
# The rack or zone of a host, as a variable of the host.
muster_rack: ""
