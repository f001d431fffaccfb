import type { SqlDumpLogic } from "#shared/databases/engines/logic-interface.ts";
import { dumpFormatOf, isFromPostgres } from "./dump-format.ts";
import { isServerUrl, parseServerUrl } from "./source-url.ts";

export const POSTGRES_DUMPS: SqlDumpLogic = {
  isOwnFile: isFromPostgres,
  whyUnusable: (head) => {
    const format = dumpFormatOf(head);
    return format.type === "unusable" ? format.reason : null;
  },
  isOwnUrl: isServerUrl,
  endpointOf: parseServerUrl,
};
