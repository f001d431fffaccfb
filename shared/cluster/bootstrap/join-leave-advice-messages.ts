// Instructions for operators when a host cannot join or leave a cluster.

/** Advice for replacing a host's key. The stored data is tied to the key, so both must go. */
export const NEW_KEY_ADVICE =
  "stop the agent on this host, move its data directory away (data_dir, default: /var/lib/muster) and start the agent again";

export const DISSOLVE_CLUSTER_ADVICE =
  "to dissolve the cluster, run `muster leave --force` on this host (a registry backup is saved first)";
