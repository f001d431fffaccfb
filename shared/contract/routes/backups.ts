import { Type } from "typebox";

import { BackupCoverage } from "#shared/contract/backup-coverage.ts";
import { StartedJob } from "#shared/contract/databases.ts";

/** The native routes for the backups of all data. */
export const BACKUP_ROUTES = {
  "GET /backup-coverage": { response: { 200: BackupCoverage } },
  "POST /lost-data/:uuid/restore": {
    params: Type.Object({ uuid: Type.String({ minLength: 1, maxLength: 128 }) }),
    body: Type.Object({
      backup: Type.String({ minLength: 1, maxLength: 512 }),
      authenticated: Type.Optional(
        Type.Boolean({ description: "Refuse a backup that the backup key does not vouch for." }),
      ),
    }),
    response: { 202: StartedJob },
  },
};
