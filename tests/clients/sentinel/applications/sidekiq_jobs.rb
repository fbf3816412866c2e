require "sidekiq"

$stdout.sync = true
password = ENV.fetch("PASSWORD")
sentinels = ENV.fetch("SENTINEL_PORTS").split(",").map { |port| {host: "127.0.0.1", port: port.to_i, password: password} }
redis = {url: "redis://mymaster/#{ENV.fetch("DATABASE")}", sentinels: sentinels, role: :master, password: password}
Redis.silence_deprecations = true
Sidekiq.configure_client { |config| config.redis = redis }
Sidekiq.configure_server { |config| config.redis = redis }

class Job
  include Sidekiq::Worker

  def perform(number) = $stdout.write("done #{number}\n")
end

if Sidekiq.server?
  # Sidekiq has loaded this file for its jobs.
elsif ARGV[0] == "produce"
  (1..).each do |number|
    break if IO.select([$stdin], nil, nil, ENV.fetch("PAUSE_SECONDS").to_f)
    Job.set(queue: number.odd? ? "later" : "now").perform_async(number)
    puts "queued #{number}"
  rescue Redis::BaseConnectionError
    next
  end
elsif ARGV[0] == "work"
  exec "sidekiq", "--require", __FILE__, "--concurrency", "1", "--queue", "now"
else
  Sidekiq.redis { |stored| stored.lrange("queue:later", 0, -1) }.each { |job| puts "done #{JSON.parse(job)["args"][0]}" }
  puts "finished 0"
end
