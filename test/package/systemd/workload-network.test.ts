import { mkdtempDisposable } from "node:fs/promises";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";

import { afterAll, beforeAll, describe, expect, test } from "vitest";

import { makeRootArchive } from "#test/support/instances/container-image.ts";
import { printed } from "#test/support/manual/doc-commands.ts";

import { SystemdHosts } from "./hosts.ts";
import { ADD_LOOP_DEVICES } from "./loop-devices.ts";
import { uncompressedPackage } from "./package-setup.ts";
import { NAMES, untilAlive } from "./wait-for-members.ts";

// Three packaged hosts have only a public network, which they share with a stranger. No setting is changed. They run two
// databases, and two applications of different deployers. The tests are the steps of one story.

const deb = uncompressedPackage();
const PLANTED = "planted-4711";
const HOSTS = "203.0.113.1-3";
/** Serves the release and the client's address, at a declared port and at another. */
const serving = (release: string) => ({
  image: "box",
  command: ["sh", "-c", "httpd -p 81 -h /www; exec httpd -f -p 80 -h /www"],
  files: {
    "/www/index.html": { text: `${PLANTED} ${release}` },
    "/www/cgi-bin/client": { text: "#!/bin/sh\necho; echo $REMOTE_ADDR" },
  },
});
/** Speaks no HTTP. It replies to each line with its release. */
const queueOf = (release: string) => ({
  image: "box",
  size: 1,
  container_port: 7000,
  update: { min_healthy_s: 1 },
  command: ["nc", "-ll", "-p", "7000", "-e", "sh", "-c", `while read line; do echo ${release}; done`],
});
const manifestOf = (release: string) => ({
  images: {
    box: { kind: "container", file: "root.tar.gz" },
    idle: { file: "idle.sh", command: ["sh", "/run/image/idle.sh"] },
  },
  databases: { cache: { memory: 64 }, orders: { engine: "postgres", memory: "128M", disk: "1G" } },
  scaling_groups: {
    shop: {
      ...serving(release),
      size: 2,
      container_port: 80,
      health: "/",
      port: 8080,
      aliases: ["store"],
      publish: ["2222:81", "5353:53/udp", "127.0.0.1:8081:81"],
    },
    wiki: { ...serving("wiki"), size: 1, container_port: 80 },
    queue: queueOf("one"),
  },
  instances: {
    ledger: { ...serving("ledger"), host: "h2" },
    front: {
      image: "box",
      host: "h1",
      command: ["sleep", "9999"],
      uses: ["shop", "ledger", "cache", "orders", "queue"],
    },
    program: { image: "idle", host: "h1", env: { SHOP: { address: "shop" } } },
  },
});
const FUNCTIONS = String.raw`
  wait_for() { local end=$((SECONDS + 100))
    until eval "$1" &>/tmp/last; do [ $SECONDS -lt $end ] || { echo "never: $1"; cat /tmp/last; muster status; exit 1; }; sleep 0.2; done; }
  api() { curl -sf --unix-socket /run/muster/muster.sock "http://localhost/muster/v1/$1" | python3 -c "import json, sys; it = json.load(sys.stdin); print($2)"; }
  url_of() { muster databases show $1 | grep -oE -m 1 "(redis|postgresql)://[^ ]+"; }
  pid_of() { pgrep -n -f "^/dev/init -- $1"; }
  in_front() { nsenter --net --target "$(pid_of 'sleep 9999')" "$@"; }
  front() { muster instances exec front -- sh -c "$1" </dev/null; }
  open_ports() { awk '/^Host/ { for (i = 3; i <= NF; i++) if (split($i, part, "/") > 3 && part[2] == "open") print $2 ":" part[1] "/" part[3] }' | sort | xargs; }`;
const SCAN = "nmap -n -Pn -oG - --min-rate 5000 --max-retries 1";
const ECHO = `import socket\nit = socket.socket(type=socket.SOCK_DGRAM)\nit.bind(("", 53))\nwhile True: it.sendto(b"echo", it.recvfrom(99)[1])`;

const onAll = (ports: readonly string[]): string =>
  [1, 2, 3]
    .flatMap((n) => ports.map((port) => `203.0.113.${n}:${port}`))
    .toSorted()
    .join(" ");

describe.skipIf(deb === "")(
  "the workloads' network on packaged hosts",
  { shuffle: false, timeout: 400_000 },
  () => {
    let hosts: SystemdHosts;
    /** What a join has printed while the first host, and then the second, lacked WireGuard's tools. */
    const refusals: string[] = [];
    const run = async (script: string, host = "h1") =>
      (await hosts.run(host, `cd /srv; ${FUNCTIONS}\n${script}`)).trim();
    const apply = (manifest: object) =>
      run(`cat >m.json <<'END'\n${JSON.stringify(manifest)}\nEND\nmuster apply -f m.json --yes`);
    const WRITE =
      `psql -w "$(url_of orders)" -qc "create table if not exists t (v text); insert into t values ('${PLANTED}')"
    redis-cli --no-auth-warning -u "$(url_of cache)" set card ${PLANTED} | grep OK`.replace("\n", " &&");

    beforeAll(async () => {
      await using directory = await mkdtempDisposable(join(tmpdir(), "muster-root-"));
      hosts = await SystemdHosts.boot(3, undefined, { hasPublicNetwork: true });
      await hosts.put("h1", makeRootArchive(directory.path), "/srv");
      await Promise.all(
        NAMES.map(async (host) => {
          await hosts.put(host, deb, "/srv");
          await run(
            `rm /etc/systemd/network/10-lan.network; networkctl reload; ip address flush dev host0; ip link set host0 down
           mkdir -p /etc/muster; touch /etc/muster/allow-{images,containers}; ${ADD_LOOP_DEVICES}
           apt-get install -y ./${basename(deb)}
           systemd-run --quiet --unit=capture tcpdump -Z root -U -i public0 -w /srv/wire`,
            host,
          );
        }),
      );
      const joins = (await run("muster up")).match(/muster join .*/g) ?? [];
      for (const host of ["h1", "h2"]) {
        await run("mv /usr/bin/wg /usr/bin/wg.away", host);
        refusals.push(await run(`${joins[0]} 2>&1 || true`, "h2"));
        await run("mv /usr/bin/wg.away /usr/bin/wg", host);
      }
      await run(joins[0] ?? "false", "h2");
      await run(joins[1] ?? joins[0] ?? "false", "h3");
      await untilAlive(hosts, 3);
      await run("echo 'exec python3 -m http.server -b $INSTANCE_ADDRESS $PORT' >idle.sh");
      await apply(manifestOf("one"));
      await run(
        "for group in shop wiki; do muster users create $group --role deployer --scaling-groups $group; done",
      );
    }, 900_000);
    afterAll(() => hosts?.[Symbol.asyncDispose]());

    test("no host joins over a public network without the tunnel's programs", () => {
      expect(refusals).toEqual(
        ["h1", "h2"].map((host) => expect.stringMatching(`${host} cannot encrypt .* wg is not installed`)),
      );
    });

    test("status and doctor find the tunnel in order", async () => {
      await run("wait_for 'muster status --check'");
      const findings = await run("muster doctor || true");
      expect(findings).toMatch(/WireGuard \(\S+\) works to h[23], h[23], with an MTU of 1420/);
      expect(findings).not.toMatch(/FAIL +(?!clock)\w/);
    });

    test("a name works at every port, through /etc/hosts and DNS, from a private address", async () => {
      const output =
        await run(`front 'for at in shop store:81 ledger ledger:81; do wget -qO- http://$at/; echo; done
      wget -qO- http://ledger/cgi-bin/client; hostname -i; nslookup ledger 127.0.0.11 | grep -c 10.208.
      (echo ping; sleep 1) | nc -w 3 cache 6379 | cut -c 1-7'`);
      const [, own] = /^(10\.208\.\d+\.\d+)$/m.exec(output) ?? [];
      expect(output.split("\n")).toEqual([
        ...["one", "one", "ledger", "ledger"].map((one) => `${PLANTED} ${one}`),
        `[::ffff:${own}]`,
        own,
        "1",
        "-NOAUTH",
      ]);
    });

    test("a container pings, and sees only its own devices, which it can neither change nor sniff", async () => {
      const output =
        await run(`front 'for at in ledger cache 203.0.113.100; do ping -c 1 -W 3 $at | grep -c "bytes from"; done
        ls /sys/class/net | grep -E "^(eth|public|muster)"; ip link set eth0 down 2>&1; arping -c 1 ledger 2>&1; true'`);
      expect(output.split("\n")).toEqual([
        ..."1 1 1 eth0".split(" "),
        expect.stringContaining("Operation not permitted"),
        expect.stringContaining("socket: Operation not permitted"),
      ]);
    });

    test("every host serves what is published, and a host with a container shows it the client", async () => {
      const clients = await run(
        "for n in 1 2 3; do curl -sS -m 5 203.0.113.$n:2222/cgi-bin/client; done",
        "outside",
      );
      expect(clients.match(/203\.0\.113\.100/g)).toHaveLength(2);
      expect(await run("muster scaling-groups show shop")).toMatch(/publish +2222:81, 5353:53\/udp/);
      for (const host of NAMES) {
        expect(await run("curl -sS -m 5 127.0.0.1:8081", host)).toBe(`${PLANTED} one`);
        await run(
          `echo '${ECHO}' >echo.py; for pid in $(pgrep -f '^/dev/init -- sh -c httpd'); do
        systemd-run --quiet nsenter --net --target $pid python3 /srv/echo.py; done`,
          host,
        );
      }
      const ask = `import socket, sys; it = socket.socket(type=socket.SOCK_DGRAM); it.settimeout(1); it.connect((sys.argv[1], 5353)); it.send(b"?"); it.recv(9)`;
      await run(
        `echo '${ask}' >ask.py; for n in 1 2 3; do wait_for "python3 ask.py 203.0.113.$n"; done`,
        "outside",
      );
    });

    test("a stranger finds only the agent's ports and what is published", async () => {
      expect(
        await run(`${SCAN} --max-retries 3 --min-rtt-timeout 500ms -p- ${HOSTS} | open_ports`, "outside"),
      ).toBe(onAll(["2222/tcp", "8080/tcp", "9443/tcp", "9444/tcp"]));
      // A UDP port that stays silent looks like a closed one, whose replies the kernel limits. So ask the hosts.
      for (const host of NAMES)
        expect(
          await run(
            "ss -Hlun | awk '{ print $4 }' | grep -vE '^(127\\.|10\\.208\\.)' | sed 's/.*://' | sort -u | xargs",
            host,
          ),
        ).toBe("9444 9445");
      expect(
        await run(`${SCAN} -sU -p 53,5353,9444-9446 --data-length 9 ${HOSTS} | open_ports`, "outside"),
      ).toBe(onAll(["5353/udp"]));
      // The echo servers would keep their containers' networks alive.
      for (const host of NAMES) await run("pkill -f ^python3./srv/echo || true", host);
    });

    test("each container finds only what it names, and a program no other application", async () => {
      const addresses = (
        await Promise.all(NAMES.map((host) => run("ip -4 route | awk '/dev muster-c/ { print $1 }'", host)))
      )
        .join(" ")
        .split(/\s+/);
      expect(addresses).toHaveLength(6);
      const ports = "-p 80,81,2222,8001,8008,8080,8081,9443,9444,10000-10010,15000-20010,26379,31000-31999";
      const published = onAll(["2222/tcp", "8080/tcp"]).split(" ");
      for (const host of NAMES)
        for (const pid of (await run("pgrep -f '^/dev/init -- ' || true", host))
          .split("\n")
          .filter(Boolean)) {
          const scan = `nsenter --net --target ${pid} ${SCAN}`;
          const [own = "", isFront] = (
            await run(
              `nsenter --net --target ${pid} hostname -I; grep -c 9999 /proc/${pid}/cmdline || true`,
              host,
            )
          ).split(/\s+/);
          const others = addresses.filter((one) => one !== own).join(" ");
          const found = (
            await run(`(${scan} ${ports} ${HOSTS}; ${scan} -p 80,81 ${others}) | open_ports`, host)
          ).split(" ");
          const named = found
            .filter((one) => !published.includes(one))
            .map((one) => one.replace(/:(10|31)\d{3}/, ":$1xxx"));
          expect(named).toEqual(
            isFront === "1" ? ["10", "10", "31", "31", "31"].map((one) => `203.0.113.1:${one}xxx/tcp`) : [],
          );
        }
      const user = "$(ps -o uid= -p $(pgrep -n -f '^python3 -m http.server'))";
      const reached = await run(
        `setpriv --reuid ${user} ${SCAN} -sT -p 15000-19999,31000-31999 ${HOSTS} | open_ports`,
      );
      expect(reached).toMatch(/^203\.0\.113\.1:1\d{4}\/tcp 203\.0\.113\.1:31\d{3}\/tcp$/);
    });

    test("nothing is readable during writes, a release and a failover, and a name stays valid", async () => {
      const shop = await run("front 'grep -w shop /etc/hosts' | cut -d ' ' -f 1");
      for (const host of NAMES) await run("systemctl restart capture", host);
      for (const host of NAMES) await run(WRITE, host);
      await apply(manifestOf("two"));
      expect(
        await run(`for port in 80 81 80 81; do in_front curl -sS -m 5 ${shop}:$port; echo; done | uniq`),
      ).toBe(`${PLANTED} two`);
      const primary = await run(
        `api databases/sets/cache '[one["host"] for one in it["nodes"] if one["takes_writes"]][0]'`,
      );
      await run("systemctl kill --signal=KILL 'muster-database-*'", primary);
      for (const host of NAMES)
        await run(`write() { ${WRITE}; }; wait_for write; curl -sSf 127.0.0.1:8080 127.0.0.1:8080`, host);
      const passwords = await run(
        "for name in cache orders; do api databases/sets/$name 'it[\"password\"]'; done",
      );
      for (const host of NAMES) {
        const found = await run(
          `systemctl stop capture; grep -caF -e ${[PLANTED, ...passwords.split("\n")].join(" -e ")} wire || true
        tcpdump -r wire udp port 9445 2>/dev/null | wc -l; tcpdump -nr wire 'tcp and not port 9443 and not port 9444 and not port 0' 2>/dev/null`,
          host,
        );
        expect(found).toMatch(/^0\n\d{3,}$/);
      }
    });

    test("a release waits for a direct connection to a group's declared port", async () => {
      const client = `exec 3<>/dev/tcp/$(cat /srv/queue)/7000; until [ -e /srv/end ]; do echo >&3; head -n 1 <&3; sleep 0.2; done; echo ended`;
      await run(`front 'grep -w queue /etc/hosts' | cut -d ' ' -f 1 >queue; echo '${client}' >client.sh
        systemd-run --quiet -p StandardOutput=file:/srv/replies nsenter --net --target $(pid_of 'sleep 9999') bash -e /srv/client.sh
        wait_for 'grep one replies'; ! ss -Htn state established '( sport >= 31000 and sport < 32000 )' | grep 10.208`);
      const released = apply({ scaling_groups: { queue: queueOf("two") } });
      // Once no new connection reaches the first release, only the open one keeps its container.
      await run(`fresh() { for _ in 1 2 3 4; do in_front bash -c "exec 3<>/dev/tcp/$(cat queue)/7000; echo >&3; head -n 1 <&3"; done | uniq; }
        wait_for '[ "$(fresh)" = two ]'; sleep 5; touch end; wait_for 'grep ended replies'`);
      await released;
      expect(await run("uniq replies | xargs")).toBe("one ended");
    });

    test("an address that a client has resolved once outlasts a host", async () => {
      const shop = await run("front 'grep -w shop /etc/hosts' | cut -d ' ' -f 1");
      const hasShop = await run("curl -sS -m 5 203.0.113.3:2222/cgi-bin/client", "outside");
      const calls = `calls() { for port in 80 81 80 81 80 81; do in_front curl -sSf -m 2 ${shop}:$port || return; done; }`;
      await hosts.cutPower([hasShop.includes("203.0.113.100") ? "h3" : "h2"], async () => {
        expect(await run(`${calls}; wait_for calls; cat /tmp/last`)).toBe(`${PLANTED} two`.repeat(6));
      });
      await run(`wait_for 'muster status --check'; ${calls}; wait_for calls`);
    });

    test("thirty containers reach a name from their start, and share the calls to their own", async () => {
      const many = {
        image: "box",
        size: 30,
        memory: "32M",
        container_port: 80,
        uses: ["ledger", "many"],
        update: { min_healthy_s: 0 },
        command: [
          "sh",
          "-c",
          "(hostname -i; timeout 9 wget -qO- ledger) | xargs >/index.html; exec httpd -f -h /",
        ],
      };
      await apply({ scaling_groups: { many } });
      await run(`pid=$(pid_of 'sh -c .hostname'); address=$(cd /proc/$pid/root; awk '$2 == "many" { print $1 }' etc/hosts)
        pages() { nsenter --net --target $pid curl -sS -m 5 -H 'Connection: close' "$address/?[1-30]" | sort -u; }
        wait_for '[ $(pages | grep -c "${PLANTED} ledger") = 30 ]'`);
      await apply({ scaling_groups: { many: { ...many, size: 0 } } });
    });

    test("the tunnel takes a smaller MTU on a path that drops large packets", async () => {
      const rule = "INPUT -p udp -s 203.0.113.1 --dport 9445 -m length --length 1281: -j DROP";
      await run(`iptables -I ${rule}`, "h2");
      await run(`wait_for 'ip route show dev muster-wg | grep "mtu 1200"'
        front 'ping -c 1 -W 3 -s 1300 ledger || ping -c 1 -W 3 -s 1300 ledger'`);
      expect(await run("muster doctor || true")).toContain("1200");
      await run(`iptables -D ${rule}`, "h2");
      await run(`wait_for '! ip route show dev muster-wg | grep "mtu 1200"'`);
    });

    test("it works without agents, heals after a flush, works beside ufw, and returns before the workloads", async () => {
      const CALLS = 'wait_for "in_front curl -f -m 2 $(cat ledger):81"';
      await run("front 'grep -w ledger /etc/hosts' | cut -d ' ' -f 1 >ledger");
      for (const host of NAMES) await run("systemctl stop muster; nft flush ruleset", host);
      await run(CALLS);
      await run(`systemctl kill --signal=KILL muster-network; ${CALLS}`);
      for (const host of NAMES)
        await run(`${printed("NETWORKS", "ufw allow")}\nufw --force enable; systemctl start muster`, host);
      await run(`${CALLS}; write() { ${WRITE}; }; wait_for write; wait_for 'muster status --check'`);
      await hosts.reboot("h2");
      await run(
        `wait_for 'pid_of "sh -c httpd" && systemctl is-active "muster-database-*"'
      since() { systemctl show --value --property=ActiveEnterTimestampMonotonic "$@" | grep . | sort -n | head -n 1; }
      [ $(since muster-network) -lt $(since 'muster-database-*' 'muster-instance-????????-*') ]`,
        "h2",
      );
      await run(`${CALLS}; wait_for 'muster status --check'`);
    });

    test("status and doctor name a pair whose tunnel is blocked", async () => {
      await run("iptables -I INPUT -p udp -s 203.0.113.2 --dport 9445 -j DROP", "h3");
      await run("wait_for '(muster status || true) | grep \"Hosts h2 and h3 cannot use the tunnel\"'");
      expect(await run("muster doctor || true", "h2")).toContain(
        "allow 9445/udp through the firewalls between h2 and h3",
      );
      await run("iptables -D INPUT 1; wait_for 'muster status --check'", "h3");
      for (const host of NAMES) await run("ufw --force disable", host);
    });

    test("the settings admit a network, and let databases use it directly", async () => {
      const scan = `${SCAN} -p 10000,20000,26379 203.0.113.1 | open_ports | wc -w`;
      await run(
        printed("NETWORKS", "muster config set workload_ports_from").replace(
          "10.8.0.0/24",
          "203.0.113.100/32",
        ),
      );
      await run(`wait_for '[ $(${scan}) = 3 ]'`, "outside");
      await run("muster config unset workload_ports_from --yes");
      await run(`wait_for '[ $(${scan}) = 0 ]'`, "outside");
      await run(`${printed("NETWORKS", "muster config set database_network")}
      wait_for 'ip route get 203.0.113.2 ipproto tcp dport 20000 | grep public0'; write() { ${WRITE}; }; wait_for write
      ip route get 203.0.113.2 ipproto tcp dport 15000 | grep muster-wg; wait_for 'muster status --check'`);
      expect(await run(scan, "outside")).toBe("0");
    });

    test("a change of the workloads' range is announced, and names work in the new one", async () => {
      const change = "muster config set workload_network=172.16.0.0/12";
      expect(await run(`${change} --dry-run 2>&1`)).toContain("All containers restart at once");
      await run(`${change} --yes; wait_for 'front "hostname -i | grep ^172.16 && timeout 5 wget -qO- http://ledger:81/ http://shop:81/"'
        wait_for 'muster status --check && ! ip route | grep 10.208'`);
    });

    test("the package's removal leaves no rule, route or device", async () => {
      const leftovers = await run(`apt-get remove -y muster >/dev/null; set +e
      wait_for '! ip link | grep muster-c'
      nft list tables | grep muster; ip rule | grep ^49; ip route show table all | grep -E '10.208|172.16'; ip link | grep -E 'muster-(wg|in)'
      iptables -S | grep muster; grep -x 1 /proc/sys/net/ipv4/conf/public0/forwarding; true`);
      expect(leftovers).toBe("");
    });
  },
);
