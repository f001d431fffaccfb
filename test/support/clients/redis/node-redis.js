// Writes continuously with node-redis to the primary found through Sentinel, printing each acknowledgment time.
import { createSentinel } from "redis";

const [sentinels, name, username, password] = process.argv.slice(2);
const client = createSentinel({
  name,
  sentinelRootNodes: sentinels
    .split(",")
    .map((at) => ({ host: at.split(":")[0], port: Number(at.split(":")[1]) })),
  nodeClientOptions: { username, password },
});
client.on("error", () => {});
await client.connect();
for (let n = 0; ; n += 1) {
  try {
    await client.set("node-redis", n);
    console.log(Date.now());
  } catch {}
  await new Promise((go) => setTimeout(go, 5));
}
