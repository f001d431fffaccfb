import { Type } from "typebox";

import { defineRpc } from "#agent/lib/rpc.ts";
import type { Transport } from "#agent/ports/mesh-transport.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { ClusterSettings } from "#agent/ports/settings.ts";
import { HostSettings } from "#shared/contract/settings.ts";
import { AssignedSettings } from "#shared/model/settings.ts";
import { parseAssignment } from "./parse-assignment.ts";
import type { SettingsReconciler } from "./settings-reconciler.ts";

const TIMEOUT = { timeoutMs: 5000 };

const VALIDATE = defineRpc("settings.validate", "control", {
  request: Type.Object({ proposed: AssignedSettings, keys: Type.Array(Type.String()) }),
  response: Type.Object({ problems: Type.Array(Type.String()) }),
});
const DESCRIBE = defineRpc("settings.describe", "control", {
  request: Type.Object({ index: Type.Integer({ minimum: 0 }) }),
  response: HostSettings,
});

interface Deps {
  readonly transport: Pick<Transport, "self" | "request" | "onRequest">;
  readonly registry: Pick<Registry, "waitForIndex">;
  readonly reconciler: Pick<SettingsReconciler, "validate" | "describe">;
}

/** Serves this host's settings over the mesh, and returns access to those of all hosts. */
export function serveSettings({ transport, registry, reconciler }: Deps): ClusterSettings {
  const settings: ClusterSettings = {
    parse: parseAssignment,
    async validate(host, proposed, keys) {
      if (host === transport.self) return reconciler.validate(proposed, keys);
      return (await VALIDATE.call(transport, host, { proposed, keys }, TIMEOUT)).problems;
    },
    async describe(host, index) {
      if (host !== transport.self) return DESCRIBE.call(transport, host, { index }, TIMEOUT);
      if (index > 0) await registry.waitForIndex(index, TIMEOUT);
      return reconciler.describe();
    },
  };
  VALIDATE.handle(transport, async ({ proposed, keys }) => ({
    problems: await reconciler.validate(proposed, keys),
  }));
  DESCRIBE.handle(transport, ({ index }) => settings.describe(transport.self, index));
  return settings;
}
