import { Type, type Static } from "typebox";

export const AGENT_LISTENERS_MAX = 64;

/** A socket that a host's settings reserve for its agent, whether or not the agent listens there yet. */
export const AgentListener = Type.Object({
  address: Type.String({ maxLength: 64 }),
  port: Type.Integer(),
  /** The setting that moves it. */
  setting: Type.String({ maxLength: 64 }),
});
export type AgentListener = Readonly<Static<typeof AgentListener>>;

const TUNNEL_PORT_DEFAULT = 9445;

/** The tunnel's UDP port follows the mesh's. */
export function tunnelPortAfter(meshPort = 0): number {
  return meshPort >= 1024 && meshPort < 65_535 ? meshPort + 1 : TUNNEL_PORT_DEFAULT;
}
