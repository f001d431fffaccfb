import { Type, type Static } from "typebox";

/** Part of a host's report from the start of an orderly shutdown, until the first report after its next boot. */
export const ShutdownNotice = Type.Object({
  /** Whether the host is expected back, unlike one that powers off. */
  isReboot: Type.Boolean(),
});
export type ShutdownNotice = Readonly<Static<typeof ShutdownNotice>>;
