<?php

// Sends messages with Symfony Messenger's Doctrine transport, and decodes records with the transport's serializer.
// See ../doc.go for the arguments and the output. Symfony has no Kafka transport, so RECORDS holds the topic as JSON.

declare(strict_types=1);

namespace App\Message;

use Doctrine\DBAL\DriverManager;
use Symfony\Component\Messenger\Bridge\Doctrine\Transport\Connection;
use Symfony\Component\Messenger\Bridge\Doctrine\Transport\DoctrineTransport;
use Symfony\Component\Messenger\Envelope;
use Symfony\Component\Messenger\Stamp\BusNameStamp;
use Symfony\Component\Messenger\Transport\Serialization\PhpSerializer;
use Symfony\Component\Messenger\Transport\Serialization\Serializer;
use Symfony\Component\Messenger\Transport\Serialization\SerializerInterface;

require 'Doctrine/DBAL/autoload.php';
require 'Symfony/Component/Messenger/autoload.php';
require 'Symfony/Component/PropertyAccess/autoload.php';
require 'Symfony/Component/Serializer/autoload.php';

final class OrderPlaced
{
    // PHP's serializer writes NUL bytes around the name of a private property.
    public function __construct(public string $customer, private string $item)
    {
    }

    public function getItem(): string
    {
        return $this->item;
    }
}

/** @param list<string> $orders */
function produce(SerializerInterface $serializer, array $orders): void
{
    $db = DriverManager::getConnection(['url' => getenv('DATABASE_URL')]);
    $transport = new DoctrineTransport(new Connection(['queue_name' => getenv('TOPIC')], $db), $serializer);
    $transport->setup();
    foreach ($orders as $order) {
        $envelope = new Envelope(new OrderPlaced(...explode(':', $order, 2)), [new BusNameStamp('event.bus')]);
        $db->transactional(fn (): Envelope => $transport->send($envelope));
        report($envelope);
    }
}

function consume(SerializerInterface $serializer): void
{
    foreach (json_decode(getenv('RECORDS'), true, flags: JSON_THROW_ON_ERROR) as $record) {
        report($serializer->decode($record));
    }
}

function report(Envelope $envelope): void
{
    $order = $envelope->getMessage();
    $bus = $envelope->last(BusNameStamp::class)?->getBusName();
    printf("%s\t%s %s %s\n", $order->customer, $order::class, $order->getItem(), $bus);
}

$serializer = getenv('SERIALIZER') === 'json' ? Serializer::create() : new PhpSerializer();
if ($argv[1] === 'consume') {
    consume($serializer);
} else {
    produce($serializer, array_slice($argv, 2));
}
