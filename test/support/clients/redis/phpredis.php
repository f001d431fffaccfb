<?php
// The same with phpredis, whose applications ask a Sentinel themselves.
[, $sentinels, $name, $username, $password] = $argv;
$places = array_map(fn ($at) => explode(':', $at), explode(',', $sentinels));
$client = null;
for ($n = 0; ; $n += 1) {
    try {
        for ($at = 0; $client === null; $at += 1) {
            [$host, $port] = $places[$at % count($places)];
            try {
                $master = (new RedisSentinel($host, (int) $port, 1.0))->getMasterAddrByName($name);
            } catch (RedisException) {
                continue;
            }
            $found = new Redis();
            $found->connect($master[0], (int) $master[1], 1.0);
            $found->auth([$username, $password]);
            $client = $found;
        }
        if ($client->set('phpredis', $n)) {
            echo (int) (microtime(true) * 1000), "\n";
        } else {
            $client = null;
        }
    } catch (RedisException) {
        $client = null;
    }
    usleep(5000);
}
