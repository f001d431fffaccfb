# Runs a worker, or queues one job: sidekiq-jobs.rb URL [FILE]. The job creates the file.
require "fileutils"
require "sidekiq"

class Touch
  include Sidekiq::Worker

  def perform(path)
    FileUtils.touch(path)
  end
end

if $PROGRAM_NAME == __FILE__
  ENV["REDIS_URL"] = ARGV[0]
  ARGV[1] ? Touch.perform_async(ARGV[1]) : exec("sidekiq", "--concurrency", "2", "--require", File.expand_path(__FILE__))
end
