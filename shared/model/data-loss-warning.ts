import { Type, type Static } from "typebox";

/** One thing that a request would destroy or interrupt. */
export const Loss = Type.Object({
  /** `data` is deleted, overwritten or evicted; `writes` fail or miss their disk; `uptime`: an instance stops or restarts. */
  of: Type.Enum(["data", "writes", "uptime"]),
  /** Human-readable description of what the request would destroy or interrupt, and what is retained. */
  text: Type.String(),
  /** The loss is a side effect that the caller has not named, so the request is refused without `force`. */
  needs_force: Type.Boolean(),
});
export type Loss = Readonly<Static<typeof Loss>> & {
  /** What a confirmation of the loss is bound to, if not to `text`; to nothing if empty. Never sent. */
  readonly identity?: readonly unknown[];
  /** Set for the downtime of a whole scaling group, unlike the restart of one of its instances. Never sent. */
  readonly isGroupDowntime?: true;
};

export function requestedLoss(of: Loss["of"], text: string): Loss {
  return { of, text, needs_force: false };
}

export function sideEffectLoss(text: string): Loss {
  return { of: "data", text, needs_force: true };
}

/** Identifies a loss whose text has live figures, a shortened list, or a name that another object may take. */
export function identifiedBy(loss: Loss, ...identity: readonly unknown[]): Loss {
  return { ...loss, identity };
}

export function distinctLosses(losses: readonly Loss[]): Loss[] {
  return [...new Map(losses.map((loss) => [loss.text, loss])).values()];
}
