import type { BootstrapRequest } from "./request-types.ts";
import type { Rule } from "./validation-rule-type.ts";
import { DNS_SUFFIXES_MAX } from "#shared/registry/limits.ts";

/** Host name syntax (RFC 952; RFC 1123 §2.1), which Redis Enterprise requires. One label suffices. */
const DNS_NAME = /^[A-Za-z0-9]([A-Za-z0-9-]*[A-Za-z0-9])?(\.[A-Za-z0-9]([A-Za-z0-9-]*[A-Za-z0-9])?)*\.?$/;
const DNS_NAME_CHARS_MAX = 253;
const CLUSTER_NAME_CHARS_MAX = 64;
const SLAVES_MAX = 16;
const SLAVE_CHARS_MAX = 256;

export function isDnsName(name: string): boolean {
  return name.length <= DNS_NAME_CHARS_MAX && DNS_NAME.test(name);
}

export function rulesOfCluster({ clusterName, dnsSuffixes }: BootstrapRequest): Rule[] {
  const names = dnsSuffixes.map(({ name }) => name.toLowerCase());
  const slaves = dnsSuffixes.flatMap((suffix) => suffix.slaves ?? []);
  const defaults = dnsSuffixes.filter((suffix) => suffix.cluster_default === true);
  return [
    [
      clusterName !== undefined && !(clusterName.length <= CLUSTER_NAME_CHARS_MAX && isDnsName(clusterName)),
      "cluster.name",
      `must be a DNS name of at most ${CLUSTER_NAME_CHARS_MAX} characters`,
    ],
    [dnsSuffixes.length > DNS_SUFFIXES_MAX, "dns_suffixes", `must have at most ${DNS_SUFFIXES_MAX} entries`],
    [!names.every(isDnsName), "dns_suffixes.name", "must be a DNS name"],
    [new Set(names).size < names.length, "dns_suffixes.name", "must be unique"],
    [defaults.length > 1, "dns_suffixes.cluster_default", "may be true for one suffix only"],
    [
      dnsSuffixes.some((suffix) => (suffix.slaves?.length ?? 0) > SLAVES_MAX),
      "dns_suffixes.slaves",
      `must have at most ${SLAVES_MAX} entries`,
    ],
    [
      slaves.some((slave) => slave === "" || slave.length > SLAVE_CHARS_MAX),
      "dns_suffixes.slaves",
      `must be addresses of at most ${SLAVE_CHARS_MAX} characters`,
    ],
  ];
}
