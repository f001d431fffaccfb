import { Type, type Static } from "typebox";

import { Loss } from "#shared/model/data-loss-warning.ts";

/** Prefix that makes any write, in any dialect, a dry run. Not a header, which older agents would ignore. */
export const DRY_RUN_PATH = "/muster/v1/dry-run";

/** The response to a dry run. */
export const Losses = Type.Object({ losses: Type.Array(Loss) });
export type Losses = Static<typeof Losses>;

/** Query parameters of API calls that can lose data as a side effect. */
export const ForceQuery = Type.Object({
  force: Type.Optional(
    Type.Boolean({ description: "Proceed even if this request causes data loss as a side effect." }),
  ),
});
