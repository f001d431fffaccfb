import { Type, type Static } from "typebox";

import { Nullable } from "#shared/model/nullable.ts";
import { ReleaseCause, ReleaseStatus } from "#shared/registry/records/group-release.ts";
import { about, fields } from "./manifest-fields.ts";

const Text = Type.String();

/** An entry in a scaling group's history. */
export const Release = Type.Object({
  number: Type.Integer(),
  at_ms: about(Nullable(Type.Integer()), "Null, like `by`, if the release was replaced before 0.6.0."),
  ended_at_ms: about(Nullable(Type.Integer()), "When the rollout ended, if that is known."),
  by: Nullable(Text),
  cause: ReleaseCause,
  restores: about(Nullable(Type.Integer()), "The release that a rollback returns to."),
  job: about(Nullable(Type.Integer()), "The job that asked for the release, as long as it is stored."),
  image: Nullable(Text),
  changes: about(
    Nullable(Type.Array(Type.Object({ field: Text, from: Type.Unknown(), to: Type.Unknown() }))),
    "The difference from the release that was live before, with secrets masked. Null if that has left the history.",
  ),
  status: ReleaseStatus,
  failure: Nullable(Text),
  failed_instance: Nullable(Type.Object({ name: Text, uuid: Text, host: Nullable(Text) })),
  not_restorable: about(Nullable(Text), "Why a rollback to this release would be refused."),
});
export type Release = Static<typeof Release>;

export const ReleaseList = Type.Object({ releases: about(Type.Array(Release), "The newest comes first.") });

export const RollbackRequest = Type.Union([
  fields({
    to: Type.Integer({
      minimum: 1,
      description: "The number of a release in the group's history. Since 0.6.0.",
    }),
  }),
  Type.Null(),
]);
