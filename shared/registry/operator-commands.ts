// The commands that the registry accepts from an operator, directly or in the operator's jobs. A new command is closed
// to operators until it is listed here.

/** Maps the part of a command's type before the dot to the parts after it. */
const VERBS: Readonly<Record<string, string>> = {
  acme: "retry",
  audit: "record",
  config: "apply move_nodes restore clean",
  database: "change promote",
  elasticcluster: "create begin end conclude set grow join leave delete attach detach set_policy hold let_go",
  elasticnode: "create adopt set drain drained delete operate recreate finished found conclude",
  instance:
    "create change rename start stop restart reinstall made delete deleted release released " +
    "reserve place arrived unfence fence abandon migrate migrated stays mirror behind caught_up trust",
  job: "submit cancel report expire move plan plans advance",
  master: "release released grant serve writes synced restore",
  member: "activate update configure set_failed assign_role set_host_parameters",
  node: "register update unregister",
  rehearsal: "start",
  replicaset: "create update reserve_uid delete set_master add_node abandon",
  router: "assign release",
  run: "request stop",
  scalinggroup: "resize restart recover request_move finish_move",
  servicecluster: "report enable disable set",
  sharding: "set bootstrap bootstrapped change",
  tags: "add remove",
  volume: "change move switch",
  zone: "create rename delete",
  zones: "set_weights",
};

export const OPERATOR_COMMANDS: ReadonlySet<string> = new Set(
  Object.entries(VERBS).flatMap(([subject, verbs]) => verbs.split(" ").map((verb) => `${subject}.${verb}`)),
);
