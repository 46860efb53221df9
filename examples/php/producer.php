<?php

// Makes random deposits in MySQL or MariaDB. Each one commits together with its outbox event.

declare(strict_types=1);

function deposit(PDO $db, string $account, int $amount): void
{
    $db->beginTransaction();
    try {
        // FOR UPDATE locks the account until the commit, so its events commit in the order of its changes.
        $select = $db->prepare('SELECT balance FROM accounts WHERE id = ? FOR UPDATE');
        $select->execute([$account]);
        $previous = $select->fetchColumn();
        if ($previous === false) {
            throw new InvalidArgumentException("no account $account");
        }
        $balance = (int) $previous + $amount;
        $db->prepare('UPDATE accounts SET balance = ? WHERE id = ?')->execute([$balance, $account]);

        $event = ['account' => $account, 'amount' => $amount, 'balance' => $balance];
        $db->prepare(
            "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload)
             VALUES ('account', ?, 'Deposited', ?)"
        )->execute([$account, json_encode($event, JSON_THROW_ON_ERROR)]);
        $db->commit();
    } catch (Throwable $e) {
        if ($db->inTransaction()) {
            $db->rollBack();
        }
        throw $e;
    }
}

$db = new PDO(getenv('MYSQL_DSN') ?: throw new RuntimeException('MYSQL_DSN is not set'));
$accounts = ['alice', 'bob', 'carol'];
while (true) {
    $account = $accounts[array_rand($accounts)];
    $amount = random_int(1, 100);
    deposit($db, $account, $amount);
    echo "deposited $amount to $account\n";
    usleep(100_000);
}
