import type { Queries } from "#agent/api/ports.ts";
import { canonicalJson } from "#shared/lib/order.ts";
import type { Configuration } from "#shared/registry/records/config-version.ts";
import { LOGIN_FIELDS, type RegisteredNode } from "#shared/registry/records/node.ts";

/**
 * Makes equal logins compare equal across two configurations. Their stored forms differ if one predates the cluster's
 * current key. Logins that cannot be decrypted stay as stored.
 */
export function comparable(
  a: Configuration,
  b: Configuration,
  { logins }: Pick<Queries, "logins">,
): [Configuration, Configuration] {
  const opened = (node: RegisteredNode): RegisteredNode => {
    try {
      return logins.open(node);
    } catch {
      return node;
    }
  };
  const besides = (own: Configuration, other: Configuration): Configuration => {
    const twins = new Map(other.nodes.map((node) => [node.uuid, node]));
    const nodes = own.nodes.map((node) => {
      const twin = twins.get(node.uuid);
      return twin === undefined || twin === node || haveSameForm(node, twin) ? node : opened(node);
    });
    return { ...own, nodes };
  };
  return [besides(a, b), besides(b, a)];
}

function haveSameForm(a: RegisteredNode, b: RegisteredNode): boolean {
  return LOGIN_FIELDS.every((field) => canonicalJson(a[field]) === canonicalJson(b[field]));
}
