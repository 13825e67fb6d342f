# Uploads, renames, lists and downloads a file with Ruby's net-sftp. tests/ssh/libraries.rs describes the arguments.

require "net/sftp"

host, port, user, method, credential, upload, download, name, idle = ARGV
login = method == "key" ? { keys: [credential] } : { password: credential }
Net::SFTP.start(host, user, { port: port.to_i, non_interactive: true, **login }) do |sftp|
  sftp.upload!(upload, "#{name}.part")
  sleep idle.to_i
  sftp.rename!("#{name}.part", name)
  sftp.dir.foreach("/") { |entry| puts entry.name }
  sftp.download!(name, download)
end
