import { Type, type Static } from "typebox";

import { Loss } from "#shared/model/data-loss-warning.ts";

/** Prefix that makes any write, in any dialect, a dry run. */
export const DRY_RUN_PATH = "/muster/v1/dry-run";

/** Request header with a dry run's `digest`. The request is refused if it would now lose something else. */
export const ACCEPTED_LOSSES_HEADER = "muster-accepted-losses";
/** Takes the place of a digest if the user has seen no dry run. */
export const NO_LOSSES = "none";

/** The response to a dry run. */
export const Losses = Type.Object({
  losses: Type.Array(Loss),
  cluster: Type.Optional(Type.String({ description: "The name of the cluster. Since 0.5.0." })),
  digest: Type.Optional(
    Type.String({
      pattern: "^[0-9a-f]{64}$",
      description: "Identifies the losses, for the header `Muster-Accepted-Losses`. Since 0.5.0.",
    }),
  ),
});
export type Losses = Static<typeof Losses>;

/** Query parameters of API calls that can lose data as a side effect. */
export const ForceQuery = Type.Object({
  force: Type.Optional(
    Type.Boolean({ description: "Proceed even if this request causes data loss as a side effect." }),
  ),
});

/** Stopping or restarting an instance needs no confirmation. */
export const needsConfirmation = ({ of }: Loss): boolean => of !== "uptime";
