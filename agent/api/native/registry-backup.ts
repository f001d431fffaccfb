import { createHash } from "node:crypto";

import { Type } from "typebox";

import { backupName } from "#shared/contract/registry-backup-format.ts";

import { ADMIN_RECOVERY, defineRoutes } from "./route-access.ts";

/**
 * `GET backup` returns the local registry replica as a recovery file, including password verifiers. `Repr-Digest`
 * covers the file as sent (RFC 9530, section 3); the file also embeds its own checksum.
 */
export const backupRoutes = defineRoutes("Agent", (route, { packBackup }, app) => {
  route("GET /backup", ADMIN_RECOVERY)
    .describe("getBackup", "Download a backup of the registry", {
      responses: {
        200: {
          media: "application/octet-stream",
          body: Type.String({ format: "binary" }),
          headers: {
            "Content-Disposition": "File name of the backup.",
            "Repr-Digest": "SHA-256 digest of the backup (RFC 9530).",
          },
        },
      },
    })
    .about("The backup contains password hashes. Keep it secret.")
    .handle(async (request, reply) => {
      const { head, bytes } = await packBackup();
      app.accessAudit.secretRead(request);
      const name = backupName(head);
      const digest = createHash("sha256").update(bytes).digest("base64");
      return reply
        .type("application/octet-stream")
        .headers({
          "content-disposition": `attachment; filename="${name}"`,
          "repr-digest": `sha-256=:${digest}:`,
          "cache-control": "no-store",
        })
        .send(bytes);
    });
});
