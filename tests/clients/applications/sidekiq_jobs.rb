require "sidekiq"

BURST = 200
QUIET_SECONDS = 5

$stdout.sync = true
password = ENV.fetch("PASSWORD")
sentinels = ENV.fetch("SENTINEL_PORTS", "").split.map { |port| {host: "127.0.0.1", port: port.to_i, password: password} }
redis = {url: "redis://mymaster/#{ENV.fetch("DATABASE")}", sentinels: sentinels, role: :master, password: password}
redis = {url: ENV["URL"]} if ENV["URL"]
Redis.silence_deprecations = true
Sidekiq.configure_client { |config| config.redis = redis }
Sidekiq.configure_server { |config| config.redis = redis }

class Job
  include Sidekiq::Worker

  def perform(number) = $stdout.write("done #{number}\n")
end

# The input "." ends the pause, and "h" extends it until then. Returns false at the end of the input.
def pause
  return true unless IO.select([$stdin], nil, nil, ENV.fetch("PAUSE_SECONDS").to_f)
  order = $stdin.getc
  order = $stdin.getc while order == "h"
  !order.nil?
end

if Sidekiq.server?
  # Sidekiq has loaded this file for its jobs.
elsif ARGV[0] == "produce"
  (1..).each_slice(BURST) do |numbers|
    break unless pause
    next if Sidekiq.redis { |stored| stored.llen("queue:default") } > BURST
    Sidekiq::Client.push_bulk("class" => Job, "args" => numbers.map { |number| [number] })
    numbers.each { |number| puts "queued #{number}" }
  rescue Redis::BaseConnectionError => error
    puts "failed #{error.class}"
  rescue Redis::CommandError => error
    raise unless error.message.match?(/NOREPLICAS|EXECABORT/)
    puts "failed #{error.message}"
  end
elsif ARGV[0] == "work"
  exec "sidekiq", "--require", __FILE__, "--concurrency", "20"
else
  sleep 0.1 until Sidekiq.redis { |stored| stored.llen("queue:default") }.zero?
  sleep QUIET_SECONDS
  puts "finished 0"
end
