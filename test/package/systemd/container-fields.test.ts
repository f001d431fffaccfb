import { execFileSync } from "node:child_process";
import { mkdtempDisposable } from "node:fs/promises";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";

import { afterAll, beforeAll, describe, expect, test } from "vitest";

import { CONTAINER_SKIP_REASON } from "#test/support/instances/container-image.ts";
import { makeOciLayout, OCI_SKIP_REASON } from "#test/support/instances/oci-images.ts";

import { SystemdHosts } from "./hosts.ts";
import { ADD_LOOP_DEVICES } from "./loop-devices.ts";
import { uncompressedPackage } from "./package-setup.ts";
import { untilAlive } from "./wait-for-members.ts";

// Tests a container's volumes, files and port under the installed package. h1 has runc, and h2 has crun.

const deb = uncompressedPackage();
const HOSTS = ["h1", "h2"] as const;
/** Resolves every name to 10.88.0.77, on the host's loopback. */
const NAME_SERVER = String.raw`
import socket
server = socket.socket(type=socket.SOCK_DGRAM)
server.bind(("127.0.0.53", 53))
while True:
    query, client = server.recvfrom(512)
    answer = bytes.fromhex("c00c 0001 0001 00000001 0004 0a58004d")
    server.sendto(query[:2] + bytes.fromhex("8180 0001 0001 0000 0000") + query[12:] + answer, client)`;
/** The image's user is `app`. It listens late, so that a health check of the host's port alone would pass too early. */
const SERVE = "#!/bin/sh\nsleep 3\nexec httpd -f -p 80 -h /www\n";
const WEB = {
  image: "one",
  command: ["/serve"],
  container_port: 80,
  files: { "/serve": { text: SERVE }, "/www/bytes": "./bytes", "/www/key": { secret: "key" } },
  volumes: { "/www/data": "1G" },
};

describe.skipIf(deb === "" || (CONTAINER_SKIP_REASON ?? OCI_SKIP_REASON) !== null)(
  "a container's fields",
  () => {
    let hosts: SystemdHosts;
    const run = async (script: string, host = "h1"): Promise<string> =>
      (await hosts.run(host, script)).trim();
    const apply = (manifest: object, flags = ""): Promise<string> =>
      run(`cat >/srv/m.json <<'END'\n${JSON.stringify(manifest)}\nEND\nmuster apply -f /srv/m.json ${flags}`);
    const inside = (name: string, script: string) =>
      run(`muster instances exec ${name} -- sh -c '${script}' </dev/null`);
    const until = (script: string): string =>
      `for _ in $(seq 150); do (${script}) 2>/dev/null && exit 0; sleep 0.2; done
 journalctl -n 20 -u 'muster-instance-*'; ${script}`;
    const addressOf = async (name: string): Promise<string> => {
      const fields = `python3 -c 'import json, sys; it = json.load(sys.stdin); print("%s:%d" % (it["host"], it["port"]))'`;
      return run(
        until(
          `curl -sf --unix-socket /run/muster/muster.sock http://localhost/muster/v1/instances/${name} | ${fields}`,
        ),
      );
    };
    const get = async (name: string, path: string) =>
      run(until(`curl -sSf -m 5 ${await addressOf(name)}/${path}`));

    beforeAll(async () => {
      await using directory = await mkdtempDisposable(join(tmpdir(), "muster-fields-"));
      const script = String.raw`
      umoci config --image layout:1 --clear=config.entrypoint --config.stopsignal SIGTERM --tag one
      umoci config --image layout:one --config.user 0 --tag root
      umoci config --image layout:one --config.env MODE=two --tag two
      for tag in one two root; do skopeo copy --quiet oci:layout:$tag oci-archive:$tag.tar; done`;
      makeOciLayout(directory.path);
      execFileSync("sh", ["-ec", script], { cwd: directory.path });
      hosts = await SystemdHosts.boot(HOSTS.length);
      await Promise.all(
        HOSTS.map(async (host) => {
          for (const file of [
            deb,
            ...["one", "two", "root"].map((tag) => join(directory.path, `${tag}.tar`)),
          ])
            await hosts.put(host, file, "/srv");
          await run(
            `mkdir -p /etc/muster; touch /etc/muster/allow-{containers,images}
           ${ADD_LOOP_DEVICES}
           ${host === "h2" ? "dpkg --remove runc; ufw allow from 10.88.0.0/24; ufw --force enable" : ""}
           rm -f /etc/resolv.conf; echo nameserver 127.0.0.53 >/etc/resolv.conf
           echo '${NAME_SERVER}' >/srv/dns.py; systemd-run --quiet python3 /srv/dns.py
           apt-get install -y /srv/${basename(deb)}`,
            host,
          );
        }),
      );
      const [, joining = ""] = /^sudo (muster join .*)$/m.exec(await run("muster up")) ?? [];
      await run(joining, "h2");
      await untilAlive(hosts, HOSTS.length);
      await run(String.raw`printf '\xef\xbb\xbf\xff\x00a\r\n' >/srv/bytes; echo -n s3cret | muster secrets set key
      for tag in one two root; do muster images add $tag --kind container --file /srv/$tag.tar; done`);
      await apply({
        instances: { a: { ...WEB, host: "h1" }, b: { ...WEB, host: "h1" }, c: { ...WEB, host: "h2" } },
      });
    });
    afterAll(() => hosts?.[Symbol.asyncDispose]());

    test.each(["a", "b", "c"])(
      "%s serves its read-only files from port 80, and reaches DNS",
      async (name) => {
        expect(await get(name, "key")).toBe("s3cret");
        await run(`curl -sf ${await addressOf(name)}/bytes | cmp - /srv/bytes`);
        const script = "echo $PORT $(id -u); nslookup -type=a db.test | grep -o 10.88.0.77";
        expect(await inside(name, script)).toBe("80 1000\n10.88.0.77");
        expect(await inside(name, "grep /www/key /proc/mounts")).toMatch(/ ro,/);
      },
    );

    test.each(["a", "c"])(
      "/run of %s keeps the image's owner, and its unit has the loop driver loaded",
      async (name) => {
        expect(await inside(name, "touch /run/web.pid; stat -c %u:%g:%a /run")).toBe("1000:1001:755");
        const units = await run(
          "systemctl show --value --property=Wants 'muster-instance-*'",
          name === "a" ? "h1" : "h2",
        );
        expect(units).toContain("modprobe@loop.service");
      },
    );

    test("behind systemd-resolved, a container asks its upstream servers", async () => {
      await run(`mkdir -p /run/systemd/resolve; printf '# upstream\\nnameserver 10.88.0.53\\n' >/run/systemd/resolve/resolv.conf
        muster instances restart b`);
      await get("b", "key");
      const upstreams =
        "for pid in $(pgrep -x dnsmasq); do nsenter --mount --target $pid grep ^nameserver /run/upstream; done";
      expect(await run(upstreams)).toContain("nameserver 10.88.0.53");
      await run("rm -r /run/systemd/resolve; muster instances restart b");
    });

    test("a host whose test container has failed tries again", async () => {
      const offers = "journalctl -u muster --since=@$(cat /srv/since) | grep 'containers are unavailable'";
      await run(
        `date +%s >/srv/since; mv /usr/bin/crun /srv; cp /bin/false /usr/bin/crun
        rm /var/lib/muster/container-runtime; systemctl restart muster`,
        "h2",
      );
      await run(until(offers), "h2");
      await run("mv /srv/crun /usr/bin", "h2");
      await run(until("test -e /var/lib/muster/container-runtime"), "h2");
      await run("muster instances restart c");
      expect(await get("c", "key")).toBe("s3cret");
    });

    test.each(HOSTS)(
      "a container on %s ends with its program, although its name server runs on",
      async (host) => {
        const brief = { image: "one", host, command: ["sh", "-c", "echo began; sleep 3; exit 7"] };
        await apply({ instances: { brief } });
        await run(until("[ $(muster logs brief | grep -c began) -ge 2 ]"));
        await run("muster instances delete brief --yes");
      },
    );

    test("a container's name server returns after a kill, and its device goes with it", async () => {
      await run("pkill -KILL -x dnsmasq", "h2");
      await run(until("muster instances exec c -- nslookup -type=a db.test </dev/null"));
      await run("muster instances stop c");
      await run(until("! ip link | grep muster-c"), "h2");
    });

    test("a container's host name and INSTANCE_ADDRESS are its own address, and a program's is its host's", async () => {
      const [ofName, given, own] = (
        await inside(
          "a",
          "hostname -i; echo $INSTANCE_ADDRESS; ip -o -4 address show eth0 | grep -o 10.208[.0-9]*",
        )
      ).split("\n");
      expect([ofName, given]).toEqual([own, own]);
      const program = {
        image: "shell",
        host: "h2",
        command: ["sh", "-c", "echo at $INSTANCE_ADDRESS; sleep 999"],
      };
      await apply({
        images: { shell: { command: ["sleep", "999"] } },
        instances: { chosen: program, fixed: { ...program, params: { port: "8099" } } },
      });
      const output = "journalctl -o cat -u 'muster-instance-*' | grep ^at | sort | xargs";
      await expect.poll(() => run(output, "h2"), { timeout: 30_000 }).toBe("at 0.0.0.0 at 10.88.0.2");
    });

    test("names lead to each port of their targets, through a move and a release with other ports", async () => {
      /** The first port serves HTTP. At the others, the server speaks first. */
      const server = (first: number, ...further: number[]) => ({
        image: "one",
        container_port: [first, ...further],
        command: [
          "sh",
          "-c",
          `${further.map((port) => `nc -ll -p ${port} -e echo greets ${port} &`).join(" ")} exec httpd -f -p ${first} -h /www`,
        ],
        files: { "/www/index.html": { text: `serves ${first}\n` } },
      });
      const group = { size: 2, health: "/", update: { min_healthy_s: 0 } };
      const env = {
        HOST: { database: "cache", field: "host" },
        PASSWORD: { database: "cache", field: "password" },
        API_PORT: { address: "api", field: "port" },
      };
      const user = {
        image: "one",
        host: "h1",
        command: ["sleep", "99999"],
        uses: ["git", "api", "cache"],
        env,
      };
      await apply({
        databases: { cache: { replicas: 1 } },
        instances: { user, git: { ...server(3000, 22, 9418), host: "h2" } },
        scaling_groups: { api: { ...server(80, 9000), ...group } },
      });
      const sees = (script: string, lines: string) =>
        expect.poll(() => inside("user", `(${script}) 2>&1; true`), { timeout: 30_000 }).toBe(lines);
      const ofGit = "wget -qO- git:3000; nc git 22; nc git 9418; nc git 80 2>/dev/null";
      await sees(ofGit, "serves 3000\ngreets 22\ngreets 9418");
      await sees("wget -qO- api $HOST:$API_PORT; nc api 9000", "serves 80\nserves 80\ngreets 9000");
      await sees(String.raw`printf "AUTH $PASSWORD\nQUIT\n" | nc cache 6379 | tr -d "\r"`, "+OK\n+OK");
      await inside("user", "touch /run/same");

      await run("muster instances move git --to h1");
      await sees(ofGit, "serves 3000\ngreets 22\ngreets 9418");
      await apply({ scaling_groups: { api: { ...server(8000, 9001), ...group } } });
      await sees("ls /run/same; wget -qO- api:8000; nc api 9001", "/run/same\nserves 8000\ngreets 9001");
      await expect(run("muster instances delete git --yes")).rejects.toThrow("used by user");
      await run("muster instances delete user --yes; muster scaling-groups delete api --yes");
    });

    test("a volume starts empty, and outlasts a new image, a larger size, a move and an export", async () => {
      expect(await inside("a", "cd /www/data; ls -A; stat -c %u:%g .; echo kept >row")).toBe("1000:1001");
      await apply({ instances: { a: { ...WEB, image: "two", volumes: { "/www/data": "2G" } } } });
      expect(await get("a", "data/row")).toBe("kept");
      expect(await inside("a", "echo $MODE; df -m /www/data")).toMatch(/^two\n.* (19|20)\d\d /s);
      await run("muster instances move a --to h2");
      expect(await get("a", "data/row")).toBe("kept");
      await run("muster instances export a --to h1; muster instances import copy --from a");
      expect([await get("copy", "data/row"), await get("copy", "key")]).toEqual(["kept", "s3cret"]);
      expect(await run("muster export >/srv/all.yaml; muster apply -f /srv/all.yaml")).toBe(
        "nothing to change",
      );
    });

    test("a running container gets its first volume, which is like its image's directory", async () => {
      const plain = { image: "root", command: ["sleep", "99999"] };
      await apply({ instances: { plain } });
      await apply({ instances: { plain: { ...plain, volumes: { "/run/shop": "1G", "/new": "1G" } } } });
      const stat = "muster instances exec plain -- stat -c %u /run/shop /new </dev/null";
      expect(await run(until(stat))).toBe("1000\n0");
    });

    test("a scaling group rolls out a file, and rolls back, onto the same volume", async () => {
      const web = (page: string) => {
        const files = { ...WEB.files, "/www/page": { text: page } };
        return { scaling_groups: { web: { ...WEB, files, port: 8080, update: { min_healthy_s: 0 } } } };
      };
      const pages = () => run(until("curl -sSf -m 5 h1:8080/page h1:8080/data/row"));
      await apply(web("one,"));
      await inside("web-1", "wget -qO- 127.0.0.1/page && echo kept >/www/data/row");
      await apply(web("two,"));
      expect(await pages()).toBe("two,kept");
      await run("muster scaling-groups rollback web");
      expect(await pages()).toBe("one,kept");
    });
  },
);
