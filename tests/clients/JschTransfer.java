// Uploads, renames, lists and downloads a file with JSch. tests/ssh/libraries.rs describes the arguments.

import com.jcraft.jsch.ChannelSftp;
import com.jcraft.jsch.JSch;
import com.jcraft.jsch.Session;

public class JschTransfer {
    public static void main(String[] args) throws Exception {
        String host = args[0], user = args[2], method = args[3], credential = args[4], name = args[7];
        JSch jsch = new JSch();
        Session session = jsch.getSession(user, host, Integer.parseInt(args[1]));
        if (method.equals("key")) {
            jsch.addIdentity(credential);
        } else {
            session.setPassword(credential);
        }
        session.setConfig("StrictHostKeyChecking", "no");
        session.connect();
        try {
            ChannelSftp sftp = (ChannelSftp) session.openChannel("sftp");
            sftp.connect();
            sftp.put(args[5], name + ".part");
            Thread.sleep(1000 * Long.parseLong(args[8]));
            sftp.rename(name + ".part", name);
            for (Object entry : sftp.ls("/")) {
                System.out.println(((ChannelSftp.LsEntry) entry).getFilename());
            }
            sftp.get(name, args[6]);
        } finally {
            session.disconnect();
        }
    }
}
