import { AppError } from "#shared/errors/app-error.ts";
import { CHANNELS, urlSettingOf } from "#shared/registry/queries/notification-settings.ts";
import { isRehearsal } from "#shared/registry/queries/rehearsal.ts";

import { ADMIN_RECOVERY, defineRoutes } from "./route-access.ts";

export const notificationRoutes = defineRoutes("Diagnostics", (route, { queries, notifications }) => {
  route("POST /notifications/test", ADMIN_RECOVERY)
    .describe("testNotifications", "Send a test to the webhook, and one heartbeat")
    .about("The queried agent sends them, and returns how each receiver responded. Since 0.6.0.")
    .handle(async () => {
      const results = (await notifications?.test()) ?? [];
      if (results.length > 0) return { host: queries.agent.name, results };
      const reason = isRehearsal(queries.registry)
        ? "this cluster is a rehearsal, which sends no notifications"
        : `neither ${CHANNELS.map(urlSettingOf).join(" nor ")} is set; see docs/guides/MONITORING.md`;
      throw new AppError("change_refused", { what: "send a test", reason });
    });
});
