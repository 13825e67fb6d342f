// Runs the Java libraries of the matrix in one JVM. Its argument is the server's certificate.
//
// It prints a port, and ends with its standard input. A connection to that port sends the fields of a Job in one line,
// separated by tabs, and receives "ok" or the exception.

import com.jcraft.jsch.ChannelSftp;
import com.jcraft.jsch.JSch;
import com.jcraft.jsch.SftpProgressMonitor;
import java.io.BufferedReader;
import java.io.File;
import java.io.FileInputStream;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.file.Files;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import net.schmizz.sshj.SSHClient;
import net.schmizz.sshj.common.StreamCopier;
import net.schmizz.sshj.transport.verification.PromiscuousVerifier;
import net.schmizz.sshj.xfer.TransferListener;
import org.apache.camel.CamelContext;
import org.apache.camel.impl.DefaultCamelContext;
import org.apache.commons.net.ftp.FTPClient;
import org.springframework.context.support.GenericApplicationContext;
import org.springframework.expression.common.LiteralExpression;
import org.springframework.expression.spel.support.StandardEvaluationContext;
import org.springframework.integration.file.remote.RemoteFileTemplate;
import org.springframework.integration.ftp.session.AbstractFtpSessionFactory;
import org.springframework.integration.ftp.session.DefaultFtpSessionFactory;
import org.springframework.integration.ftp.session.DefaultFtpsSessionFactory;
import org.springframework.integration.ftp.session.FtpRemoteFileTemplate;
import org.springframework.integration.sftp.session.DefaultSftpSessionFactory;
import org.springframework.integration.sftp.session.SftpRemoteFileTemplate;
import org.springframework.messaging.support.GenericMessage;

public class Clients {
    record Job(String client, boolean isUpload, String protocol, String host, int port, String user, String password, File file) {
        static Job parse(String line) {
            String[] fields = line.split("\t");
            return new Job(fields[0], fields[1].equals("upload"), fields[2], fields[3], Integer.parseInt(fields[4]), fields[5],
                    fields[6], new File(fields[7]));
        }

        boolean isCancelled() {
            return new File(file.getParentFile(), "cancelled").exists();
        }

        String folder() {
            return isUpload ? "inbox" : "outbox";
        }

        String remotePath() {
            return "/" + folder() + "/" + file.getName();
        }
    }

    static final long CAMEL_POLL_TIMEOUT_MILLISECONDS = 60_000;

    static GenericApplicationContext springContext;
    static CamelContext camelContext;

    public static void main(String[] args) throws Exception {
        trust(args[0]);

        springContext = new GenericApplicationContext();
        springContext.getBeanFactory().registerSingleton("integrationEvaluationContext", new StandardEvaluationContext());
        springContext.refresh();
        camelContext = new DefaultCamelContext();
        camelContext.start();

        ServerSocket listener = new ServerSocket(0, 0, InetAddress.getByName("127.0.0.1"));
        System.out.println(listener.getLocalPort());
        new Thread(() -> accept(listener)).start();

        System.in.readAllBytes();
        System.exit(0);
    }

    static void trust(String certificate) throws Exception {
        KeyStore store = KeyStore.getInstance("JKS");
        store.load(null, null);
        try (var input = new FileInputStream(certificate); var output = new FileOutputStream(certificate + ".jks")) {
            store.setCertificateEntry("server", CertificateFactory.getInstance("X.509").generateCertificate(input));
            store.store(output, "unused".toCharArray());
        }
        System.setProperty("javax.net.ssl.trustStore", certificate + ".jks");
    }

    static void accept(ServerSocket listener) {
        try {
            while (true) {
                Socket connection = listener.accept();
                new Thread(() -> answer(connection)).start();
            }
        } catch (IOException error) {
            error.printStackTrace();
        }
    }

    static void answer(Socket connection) {
        try (connection; var reply = new PrintStream(connection.getOutputStream())) {
            String line = new BufferedReader(new InputStreamReader(connection.getInputStream())).readLine();
            try {
                run(Job.parse(line));
                reply.print("ok");
            } catch (Exception error) {
                error.printStackTrace();
                for (Throwable cause = error; cause != null; cause = cause.getCause()) {
                    reply.println(cause);
                }
            }
        } catch (IOException error) {
            error.printStackTrace();
        }
    }

    static void run(Job job) throws Exception {
        switch (job.client) {
            case "spring" -> spring(job);
            case "camel" -> camel(job, "");
            case "camel-temp-prefix" -> camel(job, "&tempPrefix=sending-");
            case "sshj" -> sshj(job);
            case "jsch" -> jsch(job);
            default -> throw new IllegalArgumentException("unknown client " + job.client);
        }
    }

    static void spring(Job job) throws Exception {
        if (job.protocol.equals("sftp")) {
            var sessions = new DefaultSftpSessionFactory();
            sessions.setHost(job.host);
            sessions.setPort(job.port);
            sessions.setUser(job.user);
            sessions.setPassword(job.password);
            sessions.setAllowUnknownKeys(true);
            try {
                springTransfer(job, new SftpRemoteFileTemplate(sessions));
            } finally {
                sessions.destroy();
            }
            return;
        }

        AbstractFtpSessionFactory<?> sessions = job.protocol.equals("ftps") ? new DefaultFtpsSessionFactory() : new DefaultFtpSessionFactory();
        sessions.setHost(job.host);
        sessions.setPort(job.port);
        sessions.setUsername(job.user);
        sessions.setPassword(job.password);
        // Active mode does not pass a firewall, or the relay.
        sessions.setClientMode(FTPClient.PASSIVE_LOCAL_DATA_CONNECTION_MODE);
        springTransfer(job, new FtpRemoteFileTemplate(sessions));
    }

    // The outbound channel adapter sends each message with this template.
    static void springTransfer(Job job, RemoteFileTemplate<?> template) {
        template.setRemoteDirectoryExpression(new LiteralExpression("/" + job.folder()));
        template.setBeanFactory(springContext);
        template.afterPropertiesSet();

        if (job.isUpload) {
            template.send(new GenericMessage<>(job.file));
        } else if (!template.get(job.remotePath(), content -> Files.copy(content, job.file.toPath()))) {
            throw new IllegalStateException("the download was not completed");
        }
    }

    static void camel(Job job, String options) throws Exception {
        // Active mode does not pass a firewall or the relay, and ASCII mode changes the bytes.
        String ftpOptions = job.protocol.equals("sftp") ? "" : "&passiveMode=true&binary=true";
        String endpoint = "%s://%s@%s:%d/%s?password=%s&fileName=%s%s%s".formatted(job.protocol, job.user, job.host, job.port,
                job.folder(), job.password, job.file.getName(), ftpOptions, options);

        if (job.isUpload) {
            try (var producer = camelContext.createProducerTemplate()) {
                producer.sendBody(endpoint, job.file);
            }
        } else {
            try (var consumer = camelContext.createConsumerTemplate()) {
                Files.write(job.file.toPath(), consumer.receiveBody(endpoint, CAMEL_POLL_TIMEOUT_MILLISECONDS, byte[].class));
            }
        }
    }

    // Cancels an upload from within the program, after which JSch and sshj close the file normally.
    record Progress(Job job) implements SftpProgressMonitor, TransferListener {
        public void init(int operation, String source, String destination, long size) {}

        public boolean count(long bytes) {
            return !job.isCancelled();
        }

        public void end() {}

        public TransferListener directory(String name) {
            return this;
        }

        public StreamCopier.Listener file(String name, long size) {
            return bytes -> {
                if (job.isCancelled()) {
                    throw new IOException("cancelled");
                }
            };
        }
    }

    static void sshj(Job job) throws Exception {
        try (var ssh = new SSHClient()) {
            ssh.addHostKeyVerifier(new PromiscuousVerifier());
            ssh.connect(job.host, job.port);
            ssh.authPassword(job.user, job.password);

            try (var sftp = ssh.newSFTPClient()) {
                if (job.isUpload) {
                    sftp.getFileTransfer().setTransferListener(new Progress(job));
                    sftp.put(job.file.getPath(), job.remotePath());
                } else {
                    sftp.get(job.remotePath(), job.file.getPath());
                }
            }
        }
    }

    static void jsch(Job job) throws Exception {
        var session = new JSch().getSession(job.user, job.host, job.port);
        session.setPassword(job.password);
        session.setConfig("StrictHostKeyChecking", "no");
        session.connect();

        try {
            var sftp = (ChannelSftp) session.openChannel("sftp");
            sftp.connect();
            if (job.isUpload) {
                sftp.put(job.file.getPath(), job.remotePath(), new Progress(job));
            } else {
                sftp.get(job.remotePath(), job.file.getPath());
            }
        } finally {
            session.disconnect();
        }
    }
}
