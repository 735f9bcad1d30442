// A bank account as a durable actor. Each message gets the balance as its reply.
//
//   faasm upload account account.c --actor durable
//   faasm invoke account --actor ada --input 'deposit 100'
//   faasm invoke account --actor ada --input 'transfer 30 grace'
//   faasm invoke account --actor grace --input balance
#include <faasm/actor.h>

#include <stdio.h>
#include <string.h>

static long long balance;

static int reject(const faasm_message *message, const char *reason)
{
    return actor_reply_result(message, 1, reason, strlen(reason));
}

FAASM_ACTOR(message)
{
    char text[32];
    int amount, payee;
    if (sscanf(message->data, "deposit %9d", &amount) == 1 && amount > 0) {
        balance += amount;
    } else if (sscanf(message->data, "transfer %9d %n", &amount, &payee) == 1 && amount > 0) {
        if (amount > balance)
            return reject(message, "insufficient funds\n");
        // The message and the new balance are committed together, so no crash can lose or duplicate the money.
        if (actor_post(NULL, message->data + payee, text, (size_t)sprintf(text, "deposit %d", amount)) < 0)
            return reject(message, "cannot send to that account\n");
        balance -= amount;
    } else if (strcmp(message->data, "balance") != 0) {
        return reject(message, "expected `deposit AMOUNT`, `transfer AMOUNT ACCOUNT` or `balance`\n");
    }
    return actor_reply(message, text, (size_t)sprintf(text, "%lld\n", balance));
}

FAASM_ACTOR_SAVE()
{
    return write_call_output(&balance, sizeof balance);
}

FAASM_ACTOR_LOAD(saved, len)
{
    if (len != sizeof balance)
        return 1;
    memcpy(&balance, saved, len);
    return 0;
}
