import type { Queries } from "#agent/api/ports.ts";
import { canonicalJson } from "#shared/lib/canonical-json.ts";
import type { Configuration } from "#shared/registry/records/database-config.ts";
import { LOGIN_FIELDS, type RegisteredNode } from "#shared/registry/records/database-node.ts";

/**
 * Makes equal logins compare equal across two configurations. Their stored forms differ if one predates the cluster's
 * current key. Logins that cannot be decrypted stay as stored.
 */
export function normalizeLoginsForDiff(
  a: Configuration,
  b: Configuration,
  { logins }: Pick<Queries, "logins">,
): [Configuration, Configuration] {
  const decrypt = (node: RegisteredNode): RegisteredNode => {
    try {
      return logins.open(node);
    } catch {
      return node;
    }
  };
  const normalize = (own: Configuration, other: Configuration): Configuration => {
    const counterparts = new Map(other.nodes.map((node) => [node.uuid, node]));
    const nodes = own.nodes.map((node) => {
      const counterpart = counterparts.get(node.uuid);
      return counterpart === undefined || counterpart === node || haveSameForm(node, counterpart)
        ? node
        : decrypt(node);
    });
    return { ...own, nodes };
  };
  return [normalize(a, b), normalize(b, a)];
}

function haveSameForm(a: RegisteredNode, b: RegisteredNode): boolean {
  return LOGIN_FIELDS.every((field) => canonicalJson(a[field]) === canonicalJson(b[field]));
}
