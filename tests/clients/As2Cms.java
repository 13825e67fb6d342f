// The CMS operations of AS2 with Bouncy Castle's streaming generators, which write BER.
//
// Each line of input names an operation on the files `input`, `content` and `output` in the working directory.

import java.io.*;
import java.nio.file.*;
import java.security.*;
import java.security.cert.*;
import org.bouncycastle.asn1.pkcs.PrivateKeyInfo;
import org.bouncycastle.cms.*;
import org.bouncycastle.cms.jcajce.*;
import org.bouncycastle.jce.provider.BouncyCastleProvider;
import org.bouncycastle.openssl.PEMParser;
import org.bouncycastle.openssl.jcajce.JcaPEMKeyConverter;

public class As2Cms {
    static X509Certificate certificate(String file) throws Exception {
        return (X509Certificate) CertificateFactory.getInstance("X.509").generateCertificate(new FileInputStream(file));
    }

    static void feed(OutputStream stream, byte[] data) throws IOException {
        stream.write(data);
        stream.close();
    }

    static void perform(String verb, byte[] input, OutputStream output) throws Exception {
        var key = new JcaPEMKeyConverter().getPrivateKey((PrivateKeyInfo) new PEMParser(new FileReader("partner.key")).readObject());
        switch (verb) {
            case "sign" -> {
                var generator = new CMSSignedDataStreamGenerator();
                generator.addSignerInfoGenerator(new JcaSimpleSignerInfoGeneratorBuilder().build("SHA256withRSA", key, certificate("partner.pem")));
                feed(generator.open(output, false), input);
            }
            case "verify" -> {
                var signed = new CMSSignedData(new CMSProcessableByteArray(Files.readAllBytes(Path.of("content"))), input);
                var verifier = new JcaSimpleSignerInfoVerifierBuilder().build(certificate("argosy.pem"));
                if (!signed.getSignerInfos().iterator().next().verify(verifier)) {
                    throw new SignatureException("the signature is wrong");
                }
            }
            case "encrypt" -> {
                var generator = new CMSEnvelopedDataStreamGenerator();
                generator.addRecipientInfoGenerator(new JceKeyTransRecipientInfoGenerator(certificate("argosy.pem")));
                feed(generator.open(output, new JceCMSContentEncryptorBuilder(CMSAlgorithm.AES192_CBC).build()), input);
            }
            case "decrypt" -> {
                var recipient = new CMSEnvelopedData(input).getRecipientInfos().get(new JceKeyTransRecipientId(certificate("partner.pem")));
                output.write(recipient.getContent(new JceKeyTransEnvelopedRecipient(key)));
            }
            case "compress" -> feed(new CMSCompressedDataStreamGenerator().open(output, new ZlibCompressor()), input);
            case "decompress" -> output.write(new CMSCompressedData(input).getContent(new ZlibExpanderProvider()));
            default -> throw new IllegalArgumentException(verb);
        }
    }

    public static void main(String[] arguments) throws Exception {
        Security.addProvider(new BouncyCastleProvider());
        var lines = new BufferedReader(new InputStreamReader(System.in));
        for (String verb; (verb = lines.readLine()) != null; ) {
            var output = new ByteArrayOutputStream();
            perform(verb, Files.readAllBytes(Path.of("input")), output);
            Files.write(Path.of("output"), output.toByteArray());
            System.out.println("done");
        }
    }
}
