import io.minio.*;
import io.minio.errors.ErrorResponseException;
import io.minio.messages.*;
import java.io.ByteArrayInputStream;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Random;

/**
 * Drives an S3 server with minio-java 8.5, whose XML parser rejects unknown elements in several responses. Takes the URL, the
 * access key, the secret key and the name of a bucket that does not exist; leaves nothing behind.
 */
public final class MinioJava {
    private static final int PART = 5 << 20;
    private final MinioClient minio;
    private final String bucket;

    private MinioJava(MinioClient minio, String bucket) {
        this.minio = minio;
        this.bucket = bucket;
    }

    public static void main(String[] arguments) throws Exception {
        try (MinioClient minio = MinioClient.builder().endpoint(arguments[0]).credentials(arguments[1], arguments[2]).build()) {
            MinioJava client = new MinioJava(minio, arguments[3]);
            minio.makeBucket(MakeBucketArgs.builder().bucket(client.bucket).build());
            client.events();
            client.multipart();
            client.configurations();
            client.empty();
        }
    }

    /** The first notification must be the event, not a keep-alive line. */
    private void events() throws Exception {
        ListenBucketNotificationArgs listen = ListenBucketNotificationArgs.builder().bucket(bucket).prefix("").suffix("")
                .events(new String[] {"s3:ObjectCreated:Put"}).build();
        try (CloseableIterator<Result<NotificationRecords>> stream = minio.listenBucketNotification(listen)) {
            put("small", new byte[3]);
            expect(stream.next().get().events().stream().map(Event::objectName).toList(), List.of("small"));
        }
    }

    /** If the SDK cannot parse the response to a completion, it reports success with a null ETag. */
    private void multipart() throws Exception {
        byte[] body = new byte[PART + 1];
        new Random(1).nextBytes(body);
        check(put("large ü+", body), body);
        List<ComposeSource> sources = List.of(source("large ü+"), source("small"));
        ComposeObjectArgs compose = ComposeObjectArgs.builder().bucket(bucket).object("composed").sources(sources).build();
        check(minio.composeObject(compose), Arrays.copyOf(body, body.length + 3));
    }

    private void configurations() throws Exception {
        GetBucketEncryptionArgs encryption = GetBucketEncryptionArgs.builder().bucket(bucket).build();
        expect(minio.getBucketEncryption(encryption).rule(), null);
        SseConfiguration sse = SseConfiguration.newConfigWithSseS3Rule();
        minio.setBucketEncryption(SetBucketEncryptionArgs.builder().bucket(bucket).config(sse).build());
        expect(minio.getBucketEncryption(encryption).rule().sseAlgorithm(), SseAlgorithm.AES256);

        minio.setBucketTags(SetBucketTagsArgs.builder().bucket(bucket).tags(Map.of("kind", "test")).build());
        expect(minio.getBucketTags(GetBucketTagsArgs.builder().bucket(bucket).build()).get(), Map.of("kind", "test"));

        Expiration expiration = new Expiration((ResponseDate) null, 7, null);
        LifecycleRule rule = new LifecycleRule(Status.ENABLED, null, expiration, new RuleFilter(""), "all", null, null, null);
        LifecycleConfiguration lifecycle = new LifecycleConfiguration(List.of(rule));
        minio.setBucketLifecycle(SetBucketLifecycleArgs.builder().bucket(bucket).config(lifecycle).build());
        lifecycle = minio.getBucketLifecycle(GetBucketLifecycleArgs.builder().bucket(bucket).build());
        expect(lifecycle.rules().get(0).expiration().days(), 7);
    }

    private void empty() throws Exception {
        RemoveBucketArgs removal = RemoveBucketArgs.builder().bucket(bucket).build();
        try {
            minio.removeBucket(removal);
            throw new AssertionError("a bucket with objects was removed");
        } catch (ErrorResponseException error) {
            expect(error.errorResponse().code(), "BucketNotEmpty");
        }
        List<DeleteObject> objects = new ArrayList<>();
        for (Result<Item> item : minio.listObjects(ListObjectsArgs.builder().bucket(bucket).maxKeys(2).build())) {
            objects.add(new DeleteObject(item.get().objectName()));
        }
        expect(minio.removeObjects(RemoveObjectsArgs.builder().bucket(bucket).objects(objects).build()).iterator().hasNext(), false);
        minio.removeBucket(removal);
    }

    private ObjectWriteResponse put(String key, byte[] body) throws Exception {
        return minio.putObject(
                PutObjectArgs.builder().bucket(bucket).object(key).stream(new ByteArrayInputStream(body), -1, PART).build());
    }

    private ComposeSource source(String key) {
        return ComposeSource.builder().bucket(bucket).object(key).build();
    }

    /** Compare the reported ETag and the content with what a GET returns. */
    private void check(ObjectWriteResponse written, byte[] body) throws Exception {
        try (GetObjectResponse got = minio.getObject(GetObjectArgs.builder().bucket(bucket).object(written.object()).build())) {
            expect(String.valueOf(written.etag()).replace("\"", ""), got.headers().get("ETag").replace("\"", ""));
            expect(Arrays.mismatch(got.readAllBytes(), body), -1);
        }
    }

    private static void expect(Object found, Object wanted) {
        if (!Objects.equals(found, wanted)) {
            throw new AssertionError("expected " + wanted + ", found " + found);
        }
    }
}
