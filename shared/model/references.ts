import { Type, type Static } from "typebox";

/** Something that needs an image version or a secret. */
export const Reference = Type.Object({
  kind: Type.Enum(["workload", "rollback", "history", "profile", "job", "export", "setting"], {
    description:
      "An instance or scaling group, a group's last release or an older one in its history, a profile of the Senlin API, an unfinished job, an instance's export, or a setting.",
  }),
  name: Type.String({
    description: "The name of the instance, scaling group, profile or setting, or the job's ID.",
  }),
});
export type Reference = Readonly<Static<typeof Reference>>;

/** Names a reference in a list or a sentence. */
export function describeReference({ kind, name }: Reference): string {
  return {
    workload: name,
    rollback: `the rollback of ${name}`,
    history: `the release history of ${name}`,
    profile: `profile ${name}`,
    job: `job ${name}`,
    export: `the export of ${name}`,
    setting: `the setting ${name}`,
  }[kind];
}
