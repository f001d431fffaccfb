import type { Command } from "commander";

import { commandPath } from "#agent/cli/command/command-tree.ts";

/** At least one example for every command. test/unit/agent/cli/help/help.test.ts parses them all. */
const EXAMPLES = `
muster status
muster status --check
muster watch
muster logs shop --on host1 --follow
muster events --lines 50

muster databases list
muster databases create shop --memory 512M --replicas 3 --durability safe
muster databases show shop
muster databases scale shop 5
muster databases switchover shop --to host2
muster databases upgrade shop
muster databases change shop --memory 2G
muster databases cutover shop
muster databases logins list shop
muster databases logins add shop grafana --role monitoring
muster databases logins rotate shop --grace 12h
muster databases logins remove shop grafana
muster databases psql shop
muster databases export shop shop.rdb
muster databases backup shop
muster databases backups
muster databases restore shop --at 14:05 --dry-run
muster databases resync host2:shop
muster databases delete shop --dry-run

muster instances list
muster instances create web1 --image debian --memory 1G --disk 10G
muster instances show web1
muster instances start web1
muster instances stop web1
muster instances restart web1
muster instances console web1
muster instances exec web1 -- ls /etc
muster instances move web1 --to host2
muster instances migrate web1 --to host2
muster instances grow web1 20G
muster instances export web1 --to host3
muster instances import web2 --from web1
muster instances modify web1 --memory 2G --env MODE=live
muster instances reinstall web1 --dry-run
muster instances snapshot vm1
muster instances backups vm1
muster instances retained web1
muster instances restore vm1 --dry-run
muster instances delete-backup 2026-03-01T120000Z-host1-vm1.0a1b2c3d4e
muster instances rename web1 www1
muster instances replica web1 --resync
muster instances rebuild web1 --to host2 --dry-run
muster instances allow drbd
muster instances delete web1 --dry-run

muster scaling-groups list
muster scaling-groups create workers --image worker --size 3 --max 10
muster scaling-groups show workers
muster scaling-groups update workers --image worker --port 8080 --health-path /health
muster scaling-groups releases workers
muster scaling-groups rollback workers --to 3
muster scaling-groups restart workers
muster scaling-groups start workers --without-data
muster scaling-groups resize workers 5
muster scaling-groups recover workers
muster scaling-groups delete workers --dry-run

muster jobs list
muster jobs show 42
muster jobs wait 42 --timeout 10m
muster jobs cancel 42

muster members
muster host host2
muster drain host2
muster undrain host2
muster can-reboot host2 --timeout 30m
muster restart-outdated --dry-run
muster restart-outdated --allow-downtime
muster role host2 offline
muster address host2 10.0.0.2
muster leader --to host2
muster remove host3 --dry-run
muster leave --dry-run
muster groups list
muster groups create ssd --alloc-policy preferred
muster groups change ssd --name nvme
muster groups add ssd host1 host2
muster groups remove host2
muster groups delete ssd

muster up my.cluster --hosts 5
muster create my.cluster --admin admin --admin-password-file password.txt
muster join --token-file token.txt
muster token create --ttl 12h --note host4
muster token list
muster token revoke TOKEN_ID
muster bootstrap
muster agent
muster apply -f cluster.yaml --dry-run
muster apply -f cluster.yaml --prune
muster export --files images
muster images list
muster images add web --file web.tar.gz -- /run/image/bin/web
muster images upload web.tar.gz
muster images remove web --unused
muster tasks list
muster tasks show invoices
muster tasks logs invoices --run 12
muster tasks stop invoices
muster tasks delete invoices
muster run invoices
muster run web -- bin/console

muster secrets list
muster secrets set api-key --file key.txt
muster secrets remove api-key

muster certificates list
muster certificates retry shop.example.com
muster certificates renew shop.example.com

muster config set database.backup_path=/mnt/backups
muster config set log.level=debug --host two
muster config unset log.level --host two
muster config get database
muster config list
muster config diff
muster config history
muster config rollback 3
muster config check
muster restart --rolling
muster dev --agents 5
muster completion bash

muster cluster get
muster cluster set --automatic-failover off
muster cluster yield --dry-run
muster users list
muster users create oncall --role operator
muster users create ci --role deployer --scaling-groups web --tasks invoices
muster users password oncall --new-password-file password.txt
muster users role oncall viewer
muster users revoke oncall --since 36h
muster users delete oncall
muster users tokens list
muster users tokens create oncall --note monitoring --ttl 30d
muster users tokens revoke TOKEN_ID
muster audit shop --by oncall --since 36h
muster ca show
muster ca renew --overlap
muster ca switch
muster ca cancel
muster ca renew
muster ca set ca.pem ca-key.pem
muster ca extend
muster volumes list
muster volumes show uploads
muster volumes create uploads --size 20G
muster volumes grow uploads 40G
muster volumes move uploads --to host-2
muster volumes delete uploads --force
muster volumes import uploads /var/lib/docker/volumes/shop_uploads/_data
muster volumes export uploads uploads.tar
muster volumes snapshot uploads
muster volumes backups uploads
muster volumes restore uploads --force
muster volumes delete-backup 2026-03-01T120000Z-host1-uploads.0a1b2c3d4e
muster networks list
muster networks create lan 10.1.0.0/24 --gateway 10.1.0.1
muster networks connect lan --bridge br0
muster networks disconnect lan
muster networks delete lan
muster services list
muster services groups
muster services disable storage --reason maintenance
muster services enable storage
muster tags list --instance web1
muster tags add production --instance web1
muster tags remove production --instance web1

muster doctor
muster notify test
muster debug bundle
muster backup list
muster backup restore-lost --dry-run
muster backup incarnations
muster backup delete-incarnation 0a1b2c3d4e --dry-run
muster backup leftovers
muster backup delete-leftovers export/host1/web --dry-run
muster backup save registry.backup --newest
muster backup inspect registry.backup
muster recover --file registry.backup
muster recover --rehearsal --backup-path /mnt/backups --backup-key-file backup.key
muster recover --s3-endpoint https://s3.example.com --s3-bucket backups --s3-key-file s3.key --dry-run

muster orchestrator
muster nodes list
muster nodes register host1:db --zone east --uri 10.0.0.1:3301
muster nodes change host1:db --zone west
muster nodes cfg host1:db readahead=65536
muster nodes unregister host1:db
muster replicasets list
muster replicasets create host1:db host2:db --primary host1:db --name shop
muster replicasets add shop host3:db
muster replicasets primary host2:db
muster replicasets durability shop safe
muster replicasets cfg shop readahead=65536
muster replicasets name shop store
muster replicasets off host3:db
muster replicasets on host3:db
muster replicasets remove host3:db
muster replicasets delete shop
muster zones list
muster zones create east
muster zones rename east east-1
muster zones delete east
muster zones weights show
muster zones weights set east west 10
muster zones weights load weights.json
muster routers list
muster routers add host1:router
muster routers remove host1:router
muster sharding show --role router
muster sharding status --json
muster sharding set --buckets 3000 --application shop.lua
muster sharding drain shard1
muster topology diff
muster topology show 7
muster topology apply
muster topology rollback 7 --dry-run
muster topology clean
`.split("\n");

const EXAMPLES_MAX = 3;

/** Returns a command's examples. A command with subcommands shows their first few. */
export function examplesOf(command: Command): readonly string[] {
  const prefix = `${commandPath(command)} `;
  return EXAMPLES.filter((example) => `${example} `.startsWith(prefix)).slice(0, EXAMPLES_MAX);
}
