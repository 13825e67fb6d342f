# Uploads or downloads one file with Ruby's net-sftp, for rows.py.

require "net/sftp"

action, host, port, user, password, local, remote = ARGV
# Ruby would otherwise use the SSH settings, keys and known hosts of the user who runs the tests.
isolation = { config: false, keys: [], user_known_hosts_file: "/dev/null", non_interactive: true }
Net::SFTP.start(host, user, { port: port.to_i, password: password, **isolation }) do |sftp|
  action == "upload" ? sftp.upload!(local, remote) : sftp.download!(remote, local)
end
