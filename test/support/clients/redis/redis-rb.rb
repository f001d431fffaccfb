# The same with redis-rb.
require "redis"

sentinels, name, username, password = ARGV
places = sentinels.split(",").map { |at| { host: at.split(":")[0], port: at.split(":")[1].to_i } }
client = Redis.new(name: name, url: "redis://#{name}", sentinels: places, role: :master, username: username, password: password)
$stdout.sync = true
n = 0
loop do
  n += 1
  begin
    client.set("redis-rb", n)
    puts((Time.now.to_f * 1000).round)
  rescue Redis::BaseError
  end
  sleep 0.005
end
