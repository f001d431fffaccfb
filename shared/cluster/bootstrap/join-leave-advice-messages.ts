// Instructions for operators when a host cannot join or leave a cluster.

/** Advice for replacing a host's key. The stored data is tied to the key, so both must go. */
export const NEW_KEY_ADVICE =
  "stop the agent here, move its data folder away (data_dir; /var/lib/muster unless set otherwise) and start it again";

export const DISSOLVE_CLUSTER_ADVICE =
  "to give the cluster up, run `muster leave --force` here, which leaves a backup in its data folder";
