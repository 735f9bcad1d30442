// A webhook: verifies a delivery's signature, forwards it to a service, counts it in the state, and
// answers with JSON. docs/guides/serving-http.md shows how to run it.
#include <faasm.h>

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static int reply(int status, const char *json)
{
    return faasm_response_send(status, "application/json", json, strlen(json)) < 0;
}

static int is_signed(const char *secret, const uint8_t *body, size_t len)
{
    const char *signature = faasm_request_header("X-Hub-Signature-256");
    return signature != NULL && strncmp(signature, "sha256=", 7) == 0 &&
           faasm_hmac_sha256_matches(secret, strlen(secret), body, len, signature + 7);
}

// Returns the new count, or an error. The lock is released at the latest when the call completes.
static int64_t increment(const char *key)
{
    int error = lock_state_global_write(key);
    if (error < 0)
        return error;
    uint64_t size = sizeof(int64_t);
    int64_t *counter = (int64_t *)get_state(key, &size, FAASM_STATE_CREATE | FAASM_STATE_PULL);
    if (counter == NULL)
        return faasm_errno();
    const int64_t count = ++*counter;
    if ((error = push_state(key)) < 0 || (error = unlock_state_global_write(key)) < 0)
        return error;
    return count;
}

int main(void)
{
    const char *secret = getenv("WEBHOOK_SECRET"), *service = getenv("SERVICE_URL");
    if (secret == NULL || service == NULL) {
        fputs("WEBHOOK_SECRET and SERVICE_URL must be set\n", stderr);
        return reply(500, "{\"error\":\"not configured\"}");
    }
    if (strcmp(faasm_request_method(), "POST") != 0) {
        faasm_response_header("Allow", "POST");
        return reply(405, "{\"error\":\"use POST\"}");
    }
    size_t len;
    const uint8_t *body = faasm_request_body(&len);
    if (body == NULL)
        return reply(413, "{\"error\":\"the body is too large\"}");
    if (!is_signed(secret, body, len))
        return reply(401, "{\"error\":\"invalid signature\"}");

    const char *headers[] = {"Content-Type: application/json", NULL};
    const struct faasm_fetch_response *forwarded = faasm_fetch_send(&(struct faasm_fetch_request){
        .method = "POST",
        .url = service,
        .headers = headers,
        .body = body,
        .body_len = len,
        .timeout_ms = 10000,
    });
    if (forwarded->status < 200 || forwarded->status > 299) {
        fprintf(stderr, "%s: %d %s\n", service, forwarded->status, forwarded->error);
        return reply(502, "{\"error\":\"the service failed\"}");
    }

    const int64_t count = increment("deliveries");
    if (count < 0) {
        fprintf(stderr, "failed to count the delivery: error %" PRId64 "\n", count);
        return reply(500, "{\"error\":\"the state failed\"}");
    }
    char json[64];
    snprintf(json, sizeof json, "{\"count\":%" PRId64 ",\"service\":%d}", count, forwarded->status);
    return reply(202, json);
}
