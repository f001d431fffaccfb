import { capitalize } from "./formatting.ts";

/** Maps stored operation names to the manual's terms, in order. Ganeti's names start with `OP_`; Senlin's do not. */
const TERMS: readonly (readonly [RegExp, string])[] = [
  [/(?<=^OP_\w*)NODE/, "host"],
  [/^(?:OP_GROUP|group)/, "host group"],
  [/^OP_/, ""],
  [/(?<=^CLUSTER_\w*)NODES/, "instances"],
  [/^(?:CLUSTER(?!_SET_PARAMS|_REDIST_CONF)|elasticcluster)/, "scaling group"],
  [/^(?:NODE|elasticnode)/, "scaling group instance"],
  [/^servicecluster/, "service group"],
  [/^node/, "database node"],
  [/^config\b/, "topology"],
  [/master/, "primary"],
  [/^DATABASE_RENEW/, "database resync"],
  [/^SWITCH_DATABASE/, "database switchover"],
  [/^logins\.seal/, "encrypt credentials"],
  [/^authority/, "certificate authority"],
];

/** Turns the name of a job operation or audited command, such as `OP_NODE_ADD` or `user.create`, into a title. */
export function operationTitle(name: string): string {
  const renamed = TERMS.reduce((text, [stored, shown]) => text.replace(stored, shown), name);
  return capitalize(renamed.replaceAll(/[._]/g, " ").toLowerCase());
}
