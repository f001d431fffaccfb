import { createHash } from "node:crypto";

import type { FastifyPluginAsync } from "fastify";

import { backupName, type BackupHeader } from "#shared/contract/backup.ts";

import { ADMIN_RECOVERY } from "./route-access.ts";

interface Deps {
  readonly packBackup: () => Promise<{ readonly head: BackupHeader; readonly bytes: Buffer }>;
}

/**
 * `GET backup` returns the local registry replica as a recovery file, including password verifiers. `Repr-Digest`
 * covers the file as sent (RFC 9530, section 3); the file also embeds its own checksum.
 */
export const backupRoutes: FastifyPluginAsync<Deps> = async (app, { packBackup }) => {
  app.get("/backup", { config: ADMIN_RECOVERY }, async (request, reply) => {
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
};
