/** The product's version, as in package.json (a test compares the two). */
export const SOFTWARE_VERSION = "0.7.0";

/** Version of the agent-to-agent protocol. Peers with an unsupported version are rejected. */
export const MESH_PROTOCOL_VERSION = 1;
