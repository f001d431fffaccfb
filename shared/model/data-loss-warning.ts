import { Type, type Static } from "typebox";

/** One thing that a request would destroy or interrupt. */
export const Loss = Type.Object({
  /** `data` is deleted, overwritten or evicted; `writes` to a database fail; `uptime`: an instance stops or restarts. */
  of: Type.Enum(["data", "writes", "uptime"]),
  /** Human-readable description of what the request would destroy or interrupt, and what is retained. */
  text: Type.String(),
  /** The loss is a side effect that the caller has not named, so the request is refused without `force`. */
  needs_force: Type.Boolean(),
});
export type Loss = Readonly<Static<typeof Loss>>;

export function requestedLoss(of: Loss["of"], text: string): Loss {
  return { of, text, needs_force: false };
}

export function sideEffectLoss(text: string): Loss {
  return { of: "data", text, needs_force: true };
}
