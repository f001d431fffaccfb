<?php
// The same with Predis.
require 'Predis/Autoloader.php';
Predis\Autoloader::register();

[, $sentinels, $name, $username, $password] = $argv;
$places = array_map(fn ($at) => "tcp://$at", explode(',', $sentinels));
$client = new Predis\Client($places, [
    'replication' => 'sentinel',
    'service' => $name,
    'parameters' => ['username' => $username, 'password' => $password],
]);
// Else it forgets each Sentinel that did not answer once, and has none left in the end.
$client->getConnection()->setUpdateSentinels(true);
for ($n = 0; ; $n += 1) {
    try {
        $client->set('predis', $n);
        echo (int) (microtime(true) * 1000), "\n";
    } catch (Predis\PredisException) {
    }
    usleep(5000);
}
