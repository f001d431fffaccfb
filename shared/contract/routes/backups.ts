import { Type } from "typebox";

import { BackupCoverage } from "#shared/contract/backup-coverage.ts";
import { StoredIncarnationList } from "#shared/contract/backup-incarnations.ts";
import { StartedJob } from "#shared/contract/databases.ts";
import { Leftover } from "#shared/model/leftovers.ts";

/** The native routes for the backups of all data. */
export const BACKUP_ROUTES = {
  "GET /backup-coverage": { response: { 200: BackupCoverage } },
  "GET /backup-incarnations": { response: { 200: StoredIncarnationList } },
  "DELETE /backup-incarnations/:tag": {
    params: Type.Object({ tag: Type.String({ minLength: 1, maxLength: 128 }) }),
    response: { 202: StartedJob },
  },
  "GET /leftovers": {
    response: {
      200: Type.Object({ leftovers: Type.Array(Leftover), not_reached: Type.Array(Type.String()) }),
    },
  },
  "POST /leftovers/delete": {
    body: Type.Object({ ids: Type.Array(Type.String({ maxLength: 1024 }), { minItems: 1, maxItems: 32 }) }),
    response: { 202: StartedJob },
  },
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
